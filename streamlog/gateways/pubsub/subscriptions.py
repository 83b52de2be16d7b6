"""Creates, changes and describes subscriptions. The functions raise PubSubError or ClientError."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import Final
from uuid import uuid4

from google.protobuf.empty_pb2 import Empty
from google.protobuf.field_mask_pb2 import FieldMask
from grpc import StatusCode

from streamlog.client import PermissionDenied, QueueExists, QueueUnknown, TopicUnknown
from streamlog.gateways.pubsub import definitions, topics
from streamlog.gateways.pubsub.api import (
    Proto,
    PubSubError,
    check_supported,
    invalid_argument,
    paginate_names,
    pb,
    require_in_range,
    unsupported_error,
)
from streamlog.gateways.pubsub.caller import PubSubCaller
from streamlog.gateways.pubsub.definitions import RETENTION_FIELD, SUPPORTED_FIELDS
from streamlog.gateways.pubsub.filters import filter_to_bindings

_OUTPUT_ONLY_FIELDS: Final = ("state", "topic_message_retention_duration")
_IMMUTABLE_FIELDS: Final = (
    "name",
    "topic",
    "filter",
    "enable_message_ordering",
    *_OUTPUT_ONLY_FIELDS,
)
_BASE_QUEUE_SETTINGS: Final[dict[str, str | int]] = {
    "breaker.percent": -1,
    "backoff.jitter.percent": 0,
}


async def create(caller: PubSubCaller, subscription: Proto) -> Proto:
    queue = caller.names.to_cluster_name("subscriptions", subscription.name, is_new=True)
    topic = caller.names.to_cluster_name("topics", subscription.topic)
    check_supported(subscription, (*SUPPORTED_FIELDS, *_IMMUTABLE_FIELDS))
    settings = _BASE_QUEUE_SETTINGS | definitions.queue_settings_of(
        subscription, SUPPORTED_FIELDS, caller.names
    )
    labels, _ = definitions.queue_labels_of(subscription, SUPPORTED_FIELDS)
    # With this label, the cluster can tell a retry of this request from a second, equal request.
    labels[definitions.CREATION_LABEL] = uuid4().hex
    try:
        bindings = filter_to_bindings(topic, subscription.filter)
    except ValueError as error:
        raise invalid_argument(str(error)) from None
    try:
        async with _ensure_retention(caller, topic, definitions.retention_ms(subscription)):
            await caller.admin.create_queue(
                queue, bindings=bindings, settings=settings, labels=labels, from_end=True
            )
    except QueueExists:
        error_message = f"The subscription {subscription.name} already exists."
        raise PubSubError(StatusCode.ALREADY_EXISTS, error_message) from None
    caller.clear_subscription_cache()
    return await _describe_subscription(caller, queue)


async def get(caller: PubSubCaller, request: Proto) -> Proto:
    return await _describe_subscription(caller, caller.queue_name_of(request.subscription))


async def update(caller: PubSubCaller, request: Proto) -> Proto:
    """Change the fields of a subscription that the request's `update_mask` names.

    The mask may also name nested fields, such as `retry_policy.minimum_backoff`.
    """
    queue = caller.queue_name_of(request.subscription.name)
    field_paths = request.update_mask.paths
    top_level_fields = {field_path.partition(".")[0] for field_path in field_paths}
    is_mask_valid = FieldMask(paths=field_paths).IsValidForDescriptor(pb.Subscription.DESCRIPTOR)
    if immutable_fields := top_level_fields.intersection(_IMMUTABLE_FIELDS):
        raise invalid_argument(
            f"The field {min(immutable_fields)!r} cannot be changed. Create a new subscription."
        )
    if not (top_level_fields and is_mask_valid):
        allowed_fields_text = ", ".join(
            field for field in SUPPORTED_FIELDS if field not in _IMMUTABLE_FIELDS
        )
        raise invalid_argument(
            f"The update_mask is {','.join(field_paths)[:200]!r}. Name some of {allowed_fields_text}."
        )
    queue_description = await caller.admin.describe_queue(queue)
    updated_subscription = definitions.subscription_of(queue_description, caller.names)
    FieldMask(paths=field_paths).MergeMessage(
        request.subscription, updated_subscription, True, True
    )
    check_supported(updated_subscription, (*SUPPORTED_FIELDS, *_IMMUTABLE_FIELDS))
    settings = definitions.queue_settings_of(updated_subscription, top_level_fields, caller.names)
    labels, removed_labels = definitions.queue_labels_of(updated_subscription, top_level_fields)
    requested_retention_ms = (
        definitions.retention_ms(updated_subscription) if RETENTION_FIELD in top_level_fields else 0
    )
    async with _ensure_retention(
        caller, queue_description.bindings[0].topic, requested_retention_ms
    ):
        await caller.admin.alter_queue(
            queue, settings=settings, labels=labels, remove_labels=removed_labels
        )
    caller.clear_subscription_cache()
    return await _describe_subscription(caller, queue)


async def modify_push_config(caller: PubSubCaller, request: Proto) -> Proto:
    """Answer ModifyPushConfig. Push delivery is not supported, so a push endpoint is refused."""
    if request.push_config.push_endpoint:
        raise unsupported_error("push subscriptions")
    await get(caller, request)
    return Empty()


async def list_subscriptions(caller: PubSubCaller, request: Proto) -> Proto:
    queue_names = [queue.name for queue in await caller.admin.list_queues()]
    resource_names, next_page_token = paginate_names(
        caller.names.resource_names_in(request.project, "subscriptions", queue_names), request
    )
    response = pb.ListSubscriptionsResponse(next_page_token=next_page_token)
    for resource_name in resource_names:
        with suppress(QueueUnknown):
            response.subscriptions.append(
                await _describe_subscription(caller, caller.queue_name_of(resource_name))
            )
    return response


async def delete(caller: PubSubCaller, request: Proto) -> Proto:
    await caller.admin.delete_queue(caller.queue_name_of(request.subscription))
    caller.clear_subscription_cache()
    return Empty()


async def seek(caller: PubSubCaller, request: Proto) -> Proto:
    if request.snapshot:
        raise unsupported_error("snapshots")
    if not request.HasField("time"):
        raise invalid_argument("A seek needs a time.")
    seconds = require_in_range(
        "time.seconds", request.time.seconds, -62_135_596_800, 253_402_300_799
    )
    nanos = require_in_range("time.nanos", request.time.nanos, 0, 999_999_999)
    # Rounding down may repeat a message of the same millisecond, but it never skips a later one.
    time_ms = max(0, seconds * 1_000 + nanos // 1_000_000)
    time = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=time_ms)
    await caller.admin.seek_queue(caller.queue_name_of(request.subscription), time)
    return pb.SeekResponse()


async def _describe_subscription(caller: PubSubCaller, queue: str) -> Proto:
    """Return a queue's Pub/Sub subscription, with its retention capped at that of its topic."""
    queue_description = await caller.admin.describe_queue(queue)
    subscription = definitions.subscription_of(queue_description, caller.names)
    retention_ms = (
        subscription.message_retention_duration.ToMilliseconds() or topics.RETENTION_MS_MIN
    )
    with suppress(TopicUnknown, PermissionDenied):
        config = await topics.read_topic_config(caller, queue_description.bindings[0].topic)
        if (topic_retention_ms := config.effective_retention_ms) > 0:
            subscription.topic_message_retention_duration.FromMilliseconds(topic_retention_ms)
            retention_ms = min(retention_ms, topic_retention_ms)
    subscription.message_retention_duration.FromMilliseconds(retention_ms)
    return subscription


@asynccontextmanager
async def _ensure_retention(
    caller: PubSubCaller, topic: str, wanted_retention_ms: int
) -> AsyncIterator[None]:
    """Raise a topic's retention to `wanted_retention_ms`, before and after the block that stores a subscription.

    Raising it before ensures that an interrupted call keeps too many messages rather than too few.
    Raising it afterwards undoes a concurrent reduction by a call that could not see the subscription
    yet.
    """
    await topics.extend_retention(caller, topic, wanted_retention_ms)
    yield
    await topics.extend_retention(caller, topic, wanted_retention_ms)
