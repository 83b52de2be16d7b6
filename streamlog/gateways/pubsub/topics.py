"""Implements the service google.pubsub.v1.Publisher. The functions raise PubSubError or ClientError."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from google.protobuf.empty_pb2 import Empty
from grpc import StatusCode

from streamlog.client import PermissionDenied, QueueUnknown, TopicUnknown
from streamlog.client.operate.propagation import wait_for_topic_on_all_nodes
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
from streamlog.gateways.pubsub.definitions import (
    CREATION_LABEL,
    RETENTION_FIELD,
    retention_ms,
    subscription_of,
)
from streamlog.gateways.pubsub.messages import message_id, validated_record_headers
from streamlog.model.settings.quantity import KIB
from streamlog.model.settings.queue import TOPIC_DELETED_LABEL
from streamlog.model.settings.topic import DAY_MS, TopicConfig

PUBLISH_MESSAGES_MAX: Final = 1_000
PUBLISH_BYTES_MAX: Final = 10_000_000
_FRAMING_BYTES: Final = 256
UNCHECKED_MESSAGE_BYTES_MAX: Final = KIB - _FRAMING_BYTES
"""The largest message size that is within every topic's `max.batch.bytes`, so it needs no check.

If a publish request has a larger message, the gateway first compares that with the topic's limit.
Otherwise the cluster would refuse only that message, and store the rest of the request.
"""
RETENTION_MS_MIN: Final = 7 * DAY_MS
"""The shortest retention that the gateway sets for a topic.

It equals Pub/Sub's default retention of a subscription's unacknowledged messages, because in
streamlog those messages are stored in the topic.
"""
_NEW_TOPIC_CONFIG: Final[dict[str, str | int]] = {
    "max.batch.bytes": 10 << 20,
    "message.timestamp.type": "append",  # A seek must not depend on the gateways' clocks.
}


async def create(caller: PubSubCaller, topic: Proto) -> Proto:
    """Create a topic. The response has no labels, because a topic cannot store them."""
    topic_name = caller.names.to_cluster_name("topics", topic.name, is_new=True)
    check_supported(topic, ("name", "labels", "state", "satisfies_pzs", RETENTION_FIELD))
    topic_retention_ms = max(retention_ms(topic), RETENTION_MS_MIN)
    await caller.admin.create_topic(
        topic_name, config={**_NEW_TOPIC_CONFIG, "retention.ms": topic_retention_ms}
    )
    await wait_for_topic_on_all_nodes(caller.admin, topic_name, {})
    return _topic_message(topic.name, topic_retention_ms)


async def get(caller: PubSubCaller, request: Proto) -> Proto:
    return await _describe_topic(caller, request.topic)


async def update(caller: PubSubCaller, request: Proto) -> Proto:
    """Change a topic's retention, but not to less than one of its subscriptions needs."""
    topic_name = caller.names.to_cluster_name("topics", request.topic.name)
    field_paths = request.update_mask.paths
    for field_path in field_paths or [""]:
        if field_path == "name" or field_path not in pb.Topic.DESCRIPTOR.fields_by_name:
            raise invalid_argument(
                f"The update_mask has {field_path[:100]!r}, but it must name {RETENTION_FIELD}."
            )
        if field_path != RETENTION_FIELD:
            raise unsupported_error(f"Topic.{field_path}")
    wanted_retention_ms = max(retention_ms(request.topic), RETENTION_MS_MIN)
    return _topic_message(
        request.topic.name,
        await _set_sufficient_retention(caller, topic_name, wanted_retention_ms, may_lower=True),
    )


async def list_topics(caller: PubSubCaller, request: Proto) -> Proto:
    topic_names = [topic.name for topic in await caller.admin.list_topics()]
    resource_names, next_page_token = paginate_names(
        caller.names.resource_names_in(request.project, "topics", topic_names), request
    )
    response = pb.ListTopicsResponse(next_page_token=next_page_token)
    for resource_name in resource_names:
        with suppress(TopicUnknown):
            response.topics.append(await _describe_topic(caller, resource_name))
    return response


async def list_subscriptions(caller: PubSubCaller, request: Proto) -> Proto:
    topic_name = caller.names.to_cluster_name("topics", request.topic)
    await caller.admin.describe_topic(topic_name)
    subscription_paths = (
        caller.names.to_resource_name("subscriptions", queue)
        for queue in await _queues_bound_to(caller, topic_name)
    )
    paths, next_page_token = paginate_names(subscription_paths, request)
    response = pb.ListTopicSubscriptionsResponse(next_page_token=next_page_token)
    for path in paths:
        with suppress(QueueUnknown):
            if (
                TOPIC_DELETED_LABEL
                not in (await caller.admin.describe_queue(caller.queue_name_of(path))).labels
            ):
                response.subscriptions.append(path)
    return response


async def delete(caller: PubSubCaller, request: Proto) -> Proto:
    """Delete a topic, and pause its subscriptions so that they ignore a new topic of that name.

    Tying subscriptions to the topic's id would make pausing unnecessary. That is not done, because a
    topic also gets a new id when it is restored from a backup.
    """
    name = caller.names.to_cluster_name("topics", request.topic)
    queues = await _queues_bound_to(caller, name)
    await caller.admin.delete_topic(name)
    for queue in queues:
        with suppress(QueueUnknown, PermissionDenied):
            if CREATION_LABEL in (await caller.admin.describe_queue(queue)).labels:
                await caller.admin.alter_queue(
                    queue, settings={"paused": "true"}, labels={TOPIC_DELETED_LABEL: "true"}
                )
    await wait_for_topic_on_all_nodes(caller.admin, name, None)
    return Empty()


async def publish(caller: PubSubCaller, request: Proto) -> Proto:
    """Check all messages, store them in their order, and answer when all are replicated."""
    name = caller.names.to_cluster_name("topics", request.topic)
    require_in_range("The number of messages", len(request.messages), 1, PUBLISH_MESSAGES_MAX)
    size_bytes = require_in_range(
        "The request's size in bytes", request.ByteSize(), 0, PUBLISH_BYTES_MAX
    )
    messages_with_headers = [
        (message, validated_record_headers(message)) for message in request.messages
    ]
    with caller.publish_budget.borrow(size_bytes):
        await caller.producer.writer(name)
        largest_message_bytes = max(message.ByteSize() for message in request.messages)
        if len(messages_with_headers) > 1 and largest_message_bytes > UNCHECKED_MESSAGE_BYTES_MAX:
            allowed_bytes = (await read_topic_config(caller, name)).max_batch_bytes - _FRAMING_BYTES
            if largest_message_bytes > allowed_bytes:
                raise invalid_argument(
                    f"A message has {largest_message_bytes:,} bytes, but the topic allows {allowed_bytes:,}. Raise the"
                    f" setting max.batch.bytes of the topic {name}."
                )
        sends = [
            caller.producer.send(
                name, message.data, key=message.ordering_key.encode() or None, headers=headers
            )
            for message, headers in messages_with_headers
        ]
        send_results = await asyncio.gather(*sends)
    return pb.PublishResponse(
        message_ids=[message_id(result.partition, result.offset) for result in send_results]
    )


async def extend_retention(caller: PubSubCaller, name: str, wanted_retention_ms: int) -> None:
    """Raise a topic's retention to at least `wanted_retention_ms`. `name` is its name in the cluster."""
    current_retention_ms = (
        (await read_topic_config(caller, name)).effective_retention_ms if wanted_retention_ms else 0
    )
    if 0 < current_retention_ms < wanted_retention_ms:
        try:
            await _set_sufficient_retention(caller, name, wanted_retention_ms, may_lower=False)
        except PermissionDenied as error:
            raise PubSubError(
                StatusCode.PERMISSION_DENIED,
                f"{RETENTION_FIELD} is {wanted_retention_ms // 1_000:,} s, but the topic keeps messages for only"
                f" {current_retention_ms // 1_000:,} s, and you may not raise that: {error.message}",
            ) from None


async def _set_sufficient_retention(
    caller: PubSubCaller, name: str, wanted_retention_ms: int, *, may_lower: bool
) -> int:
    """Set a topic's retention to `wanted_retention_ms`, or longer if a subscription needs that, and return it.

    A write may overwrite that of another gateway, so the subscriptions are read again after each write.
    """
    written_retention_ms = 0
    while (
        needed_retention_ms := max(wanted_retention_ms, await _longest_retention_ms(caller, name))
    ) > written_retention_ms:
        await set_retention(
            caller,
            name,
            needed_retention_ms,
            only_raise=bool(written_retention_ms) or not may_lower,
        )
        written_retention_ms = needed_retention_ms
    return written_retention_ms


async def _longest_retention_ms(caller: PubSubCaller, topic_name: str) -> int:
    longest_ms = 0
    for queue in await _queues_bound_to(caller, topic_name):
        with suppress(QueueUnknown):
            subscription = subscription_of(await caller.admin.describe_queue(queue), caller.names)
            if subscription.topic == caller.names.to_resource_name("topics", topic_name):
                longest_ms = max(
                    longest_ms, subscription.message_retention_duration.ToMilliseconds()
                )
    return longest_ms


async def set_retention(caller: PubSubCaller, name: str, kept_ms: int, *, only_raise: bool) -> None:
    """Set a topic's retention to `kept_ms`. `name` is its name in the cluster."""
    config = {"retention.ms": kept_ms}
    stored_config = await caller.admin.alter_topic(name, config=config, only_raise=only_raise)
    kept_ms = TopicConfig.from_stored(stored_config).retention_ms
    await wait_for_topic_on_all_nodes(caller.admin, name, {"retention.ms": str(kept_ms)})


async def read_topic_config(caller: PubSubCaller, name: str) -> TopicConfig:
    """Return a topic's settings. `name` is its name in the cluster."""
    config = (await caller.admin.describe_topic(name)).config
    return TopicConfig.from_stored(
        {setting.key: setting.value for setting in config if setting.overridden}
    )


async def _describe_topic(caller: PubSubCaller, resource_name: str) -> Proto:
    config = await read_topic_config(caller, caller.names.to_cluster_name("topics", resource_name))
    return _topic_message(resource_name, config.effective_retention_ms)


def _topic_message(resource_name: str, topic_retention_ms: int) -> Proto:
    topic = pb.Topic(name=resource_name)
    if topic_retention_ms > 0:
        topic.message_retention_duration.FromMilliseconds(topic_retention_ms)
    return topic


async def _queues_bound_to(caller: PubSubCaller, topic: str) -> list[str]:
    queues = await caller.admin.list_queues()
    return [
        queue.name for queue in queues if any(binding.topic == topic for binding in queue.bindings)
    ]
