"""SQS: queues, their attributes and tags.

VisibilityTimeout and RedrivePolicy are settings of the queue; other attributes are labels.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final

from streamlog.client import Binding, PermissionDenied
from streamlog.gateways.sqs import attributes, deduplication
from streamlog.gateways.sqs.call import Action, AwsCall, bad_tag_key_error, tag_labels
from streamlog.gateways.sqs.errors import (
    AwsError,
    invalid_parameter,
    missing_parameter,
    no_queue_error,
)
from streamlog.gateways.sqs.parameters import parse_json
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.resources import (
    ATTRIBUTE_LABEL_PREFIX,
    SQS,
    TAG_LABEL_PREFIX,
    TAGS_MAX,
    AwsResource,
    LabelChanges,
    is_valid_name,
    name_in_arn,
    now_ms,
    stored_name,
)
from streamlog.model.settings.queue import QueueConfig

PAGE_SIZE_MAX: Final = 1_000
PURGE_COOLDOWN_MS: Final = 60_000
_RETENTION_ATTRIBUTE: Final = "MessageRetentionPeriod"
_DELAYED_ATTRIBUTE: Final = "ApproximateNumberOfMessagesDelayed"
_ATTRIBUTE_DEFAULTS: Final = {
    "DelaySeconds": "0",
    "MaximumMessageSize": str(attributes.MESSAGE_BYTES_MAX),
    _RETENTION_ATTRIBUTE: str(4 * 86_400),
    "ReceiveMessageWaitTimeSeconds": "0",
    "SqsManagedSseEnabled": "false",
}
_FIFO_DEFAULTS: Final = {
    "FifoQueue": "true",
    "ContentBasedDeduplication": "false",
    "DeduplicationScope": "queue",
    "FifoThroughputLimit": "perQueue",
}
_NO_REDRIVE: Final = {"dead.letter.topic": "", "max.deliveries": "-1"}
_NEW_QUEUE_SETTINGS: Final = {**_NO_REDRIVE, "breaker.percent": "-1", "max.open": "50000"}


def numeric_attribute(queue: AwsResource, attribute: str) -> int:
    """Return the value of a numeric attribute, or its default if it is not set."""
    return int(queue.attribute(attribute) or _ATTRIBUTE_DEFAULTS[attribute])


def config_of(queue: AwsResource) -> QueueConfig:
    """Return the settings of the streamlog queue that implements an SQS queue."""
    return QueueConfig.from_overrides(queue.description.settings)


async def dead_letter_sources(call: AwsCall, queue: AwsResource) -> list[str]:
    """Return the names of the queues that use this queue as their dead-letter queue."""
    all_queues = await call.store.list_resources(SQS)
    return [
        source_queue.name
        for source_queue in all_queues
        if config_of(source_queue).dead_letter_topic == queue.stored_name
    ]


def visible_message_count(queue: AwsResource) -> int:
    """Return the approximate number of messages that can be received."""
    return queue.description.ready + queue.description.unread


def _current_attributes(call: AwsCall, queue: AwsResource) -> dict[str, str]:
    """Return the current values of an SQS queue's settable attributes, such as VisibilityTimeout."""
    config = config_of(queue)
    current_values = {
        **_ATTRIBUTE_DEFAULTS,
        **(_FIFO_DEFAULTS if queue.is_fifo else {}),
        **queue.labels_with_prefix(ATTRIBUTE_LABEL_PREFIX),
    }
    current_values["VisibilityTimeout"] = str(config.lease_ms // 1_000)
    if config.dead_letter_topic.startswith(f"{SQS}."):
        dead_letter_queue = config.dead_letter_topic.removeprefix(f"{SQS}.")
        current_values["RedrivePolicy"] = _redrive_policy(
            call, dead_letter_queue, config.max_deliveries
        )
    return current_values


def _redrive_policy(call: AwsCall, dead_letter_queue: str, max_receive_count: int) -> str:
    return json.dumps(
        {
            "deadLetterTargetArn": call.arn(SQS, dead_letter_queue),
            "maxReceiveCount": max_receive_count,
        }
    )


async def _requested_attributes(call: AwsCall, name: str) -> dict[str, str]:
    """Validate the Attributes of a request for the queue `name`, and return them normalized.

    They can then be compared with the result of `_current_attributes`.
    """
    is_fifo = name.endswith(".fifo")
    validators_by_attribute = attributes.FIFO_QUEUE_RULES if is_fifo else attributes.QUEUE_RULES
    requested_values = attributes.validate_attributes(
        validators_by_attribute, call.parameters.text_map("Attributes"), SQS
    )
    default_fifo_value = "false" if call.action == "CreateQueue" else str(is_fifo).lower()
    if (requested_values.pop("FifoQueue", default_fifo_value) == "true") != is_fifo:
        if call.action != "CreateQueue":
            raise AwsError(
                "InvalidAttributeValue",
                f"Invalid value for the parameter FifoQueue. {name} is a"
                f" {'FIFO' if is_fifo else 'standard'} queue, and a queue's type cannot be changed.",
            )
        raise invalid_parameter(
            "QueueName", name, "It must end in .fifo if, and only if, FifoQueue is true"
        )
    if redrive_policy := parse_json(requested_values.get("RedrivePolicy", "")):
        dead_letter_queue = await call.store.find(
            SQS, name_in_arn(SQS, redrive_policy["deadLetterTargetArn"])
        )
        if dead_letter_queue is None:
            reason = "Dead letter target does not exist"
        elif dead_letter_queue.is_fifo != is_fifo or dead_letter_queue.name == name:
            reason = "Dead-letter queue must be another queue of the same type"
        elif not _allows_redrive_from(dead_letter_queue, name):
            reason = "The RedriveAllowPolicy of the dead-letter queue does not allow this queue"
        else:
            max_receive_count = int(
                redrive_policy.get("maxReceiveCount", attributes.DEFAULT_MAX_RECEIVE_COUNT)
            )
            return {
                **requested_values,
                "RedrivePolicy": _redrive_policy(call, dead_letter_queue.name, max_receive_count),
            }
        raise invalid_parameter("RedrivePolicy", requested_values["RedrivePolicy"], reason)
    return requested_values


def _check_fifo_throughput_limit(
    current_values: Mapping[str, str], requested_values: Mapping[str, str]
) -> None:
    attribute_names = "FifoThroughputLimit", "DeduplicationScope"
    throughput_limit, deduplication_scope = (
        {**current_values, **requested_values}.get(name) for name in attribute_names
    )
    if (
        requested_values.keys() & attribute_names
        and throughput_limit == "perMessageGroupId"
        and deduplication_scope != "messageGroup"
    ):
        error_message = "FifoThroughputLimit can be perMessageGroupId only if DeduplicationScope is messageGroup."
        raise AwsError("InvalidAttributeValue", error_message)


def _allows_redrive_from(dead_letter_queue: AwsResource, source_queue: str) -> bool:
    policy = parse_json(dead_letter_queue.attribute("RedriveAllowPolicy"))
    if not policy or policy["redrivePermission"] == "allowAll":
        return True
    return any(
        name_in_arn(SQS, source_arn) == source_queue
        for source_arn in policy.get("sourceQueueArns") or ()
    )


def _to_labels_and_settings(
    requested_values: Mapping[str, str],
) -> tuple[LabelChanges, dict[str, str]]:
    """Convert attributes to the labels and the queue settings that store them."""
    labels = dict[str, str | None]()
    settings = {}
    for name, value in requested_values.items():
        if name == "VisibilityTimeout":
            settings["lease.ms"] = str(max(100, int(value) * 1_000))  # 100 reads as 0 s.
        elif name != "RedrivePolicy":
            labels[ATTRIBUTE_LABEL_PREFIX + name] = value or None
        elif policy := parse_json(value):
            dead_letter_queue = name_in_arn(SQS, policy["deadLetterTargetArn"])
            settings["dead.letter.topic"] = stored_name(SQS, dead_letter_queue)
            settings["max.deliveries"] = str(policy["maxReceiveCount"])
        else:
            settings.update(_NO_REDRIVE)
    return labels, settings


def _validated_tag_labels(
    name: str, current_tags: Mapping[str, str], new_tags: Mapping[str, str]
) -> LabelChanges:
    if len({*current_tags, *new_tags}) > TAGS_MAX:
        raise AwsError("InvalidParameterValue", f"Too many tags added for queue {name}.")
    return tag_labels(new_tags)


async def _create_queue(call: AwsCall) -> ActionResult:
    if not is_valid_name(SQS, name := call.parameters.text("QueueName")):
        error_message = (
            "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length"
        )
        raise AwsError("InvalidParameterValue", error_message)
    requested_values = await _requested_attributes(call, name)
    tags = _validated_tag_labels(
        name, {}, call.parameters.text_map("tags") or call.parameters.text_map("Tags")
    )
    if (queue := await call.store.find(SQS, name)) is None:
        _check_fifo_throughput_limit({}, requested_values)
        labels, settings = _to_labels_and_settings(requested_values)
        settings = {
            **_NEW_QUEUE_SETTINGS,
            "order": "key" if name.endswith(".fifo") else "none",
            **settings,
        }
        retention_s = int(
            requested_values.get(_RETENTION_ATTRIBUTE, _ATTRIBUTE_DEFAULTS[_RETENTION_ATTRIBUTE])
        )
        binding = Binding(stored_name(SQS, name))
        if not await call.store.create(binding, retention_s, settings, {**labels, **tags}):
            queue = await call.store.find(SQS, name)
    if queue is not None:
        current_values = _current_attributes(call, queue)
        if conflicting_names := [
            key for key, value in requested_values.items() if current_values.get(key, "") != value
        ]:
            error_message = (
                "A queue already exists with the same name and a different value for attribute"
            )
            raise AwsError("QueueNameExists", f"{error_message} {conflicting_names[0]}")
    return {"QueueUrl": call.queue_url(name)}


async def _set_queue_attributes(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    if not call.parameters.has("Attributes"):
        raise missing_parameter("Attributes")
    requested_values = await _requested_attributes(call, queue.name)
    _check_fifo_throughput_limit(queue.labels_with_prefix(ATTRIBUTE_LABEL_PREFIX), requested_values)
    labels, settings = _to_labels_and_settings(requested_values)
    labels = {**labels, **await call.store.deduplication_scope_labels(queue, requested_values)}
    old_retention_s = numeric_attribute(queue, _RETENTION_ATTRIBUTE)
    new_retention_s = int(requested_values.get(_RETENTION_ATTRIBUTE, old_retention_s))
    if (
        _RETENTION_ATTRIBUTE in requested_values
    ):  # An operator may have shortened the topic's retention.
        old_retention_s = await _retention_s(call, queue)
    if (
        new_retention_s > old_retention_s
    ):  # Whichever step fails, the topic keeps messages long enough.
        await call.store.set_retention(queue, new_retention_s)
    await call.store.alter(queue, {**labels, "modified_ms": str(now_ms())}, settings)
    if new_retention_s != old_retention_s:
        await _sync_topic_retention(call, queue)
    return {}


async def _retention_s(call: AwsCall, queue: AwsResource) -> int:
    """Return the queue's retention period, or that of its topic if it is shorter."""
    queue_retention_s = numeric_attribute(queue, _RETENTION_ATTRIBUTE)
    topic_retention_s = await call.store.topic_retention_s(queue)
    return (
        queue_retention_s
        if topic_retention_s is None
        else min(queue_retention_s, topic_retention_s)
    )


async def _sync_topic_retention(call: AwsCall, queue: AwsResource) -> None:
    """Set the retention of the topic behind an SQS queue to the queue's MessageRetentionPeriod.

    Repeat that if a concurrent call has changed the attribute meanwhile.
    """
    written_retention_s = 0
    while current_queue := await call.store.describe(queue.stored_name):
        if (
            desired_retention_s := numeric_attribute(current_queue, _RETENTION_ATTRIBUTE)
        ) == written_retention_s:
            return
        await call.store.set_retention(queue, written_retention_s := desired_retention_s)


async def _count_delayed_fifo_messages(call: AwsCall, queue: AwsResource) -> int:
    """Estimate how many messages of a FIFO queue are still waiting for the queue's delay to pass."""
    if not (queue.is_fifo and queue.delay_s and visible_message_count(queue)):
        return 0
    try:
        first_delayed_offset = await call.store.reader.find_offset(
            queue, now_ms() - queue.delay_s * 1_000
        )
        return min(
            visible_message_count(queue),
            await call.store.reader.find_offset(queue) - first_delayed_offset,
        )
    except PermissionDenied:  # The caller may describe the queue, but not its topic.
        return 0


async def _get_queue_attributes(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    requested_names = call.parameters.text_list("AttributeNames")
    description = queue.description
    delayed_fifo_count = await _count_delayed_fifo_messages(call, queue)
    attribute_values = {
        "QueueArn": call.arn(SQS, queue.name),
        "ApproximateNumberOfMessages": str(visible_message_count(queue) - delayed_fifo_count),
        "ApproximateNumberOfMessagesNotVisible": str(description.leased),
        "CreatedTimestamp": str(description.created_at_ms // 1_000),
        "LastModifiedTimestamp": str(
            int(description.labels.get("modified_ms", description.created_at_ms)) // 1_000
        ),
        **_current_attributes(call, queue),
    }
    for name in requested_names:
        if name not in ("All", _DELAYED_ATTRIBUTE, *attribute_values, *attributes.FIFO_QUEUE_RULES):
            raise AwsError("InvalidAttributeName", f"Unknown Attribute {name:.300}.")
    if {"All", _RETENTION_ATTRIBUTE} & {*requested_names}:
        attribute_values[_RETENTION_ATTRIBUTE] = str(await _retention_s(call, queue))
    if {"All", _DELAYED_ATTRIBUTE} & {*requested_names}:
        try:
            attribute_values[_DELAYED_ATTRIBUTE] = str(
                description.delayed + delayed_fifo_count + await call.store.count_delayed(queue)
            )
        except PermissionDenied:  # This needs READ on the topic, which a sender may lack.
            if _DELAYED_ATTRIBUTE in requested_names:
                raise
    return {
        "Attributes": {
            name: value
            for name, value in attribute_values.items()
            if {"All", name} & {*requested_names}
        }
        or None
    }


async def _get_queue_url(call: AwsCall) -> ActionResult:
    if await call.store.find(SQS, name := call.parameters.required_text("QueueName")) is None:
        raise no_queue_error()
    return {"QueueUrl": call.queue_url(name)}


def _page_of_urls(call: AwsCall, names: list[str]) -> tuple[list[str], str | None]:
    page_size = call.parameters.number("MaxResults", 1, PAGE_SIZE_MAX)
    urls, next_token = call.paginate(
        {name: call.queue_url(name) for name in names}, page_size or PAGE_SIZE_MAX
    )
    return urls, next_token if page_size else None


async def _list_queues(call: AwsCall) -> ActionResult:
    urls, next_token = _page_of_urls(
        call, await call.store.list_names(SQS, call.parameters.text("QueueNamePrefix"))
    )
    return {"QueueUrls": urls or None, "NextToken": next_token}


async def _list_dead_letter_source_queues(call: AwsCall) -> ActionResult:
    urls, next_token = _page_of_urls(
        call, await dead_letter_sources(call, await call.requested_queue())
    )
    return {"queueUrls": urls, "NextToken": next_token}


async def _delete_queue(call: AwsCall) -> ActionResult:
    await call.store.delete(await call.requested_queue())
    return {}


async def _purge_queue(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    if abs(now_ms() - int(queue.description.labels.get("purged_ms", 0))) < PURGE_COOLDOWN_MS:
        error_message = (
            f"Only one PurgeQueue operation on {queue.name} is allowed every 60 seconds."
        )
        raise AwsError("PurgeQueueInProgress", error_message)
    labels: LabelChanges = {}
    if queue.is_fifo:
        labels = {
            **await call.store.stop_caching(queue),
            **deduplication.labels_to_reset_deduplication(),
        }
    await call.store.purge(queue)
    await call.store.alter(queue, {**labels, "purged_ms": str(now_ms())})
    return {}


async def _tag_queue(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    if not (tags := call.parameters.text_map("Tags")):
        raise missing_parameter("Tags")
    await call.store.alter(
        queue, _validated_tag_labels(queue.name, queue.labels_with_prefix(TAG_LABEL_PREFIX), tags)
    )
    return {}


async def _untag_queue(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    if not (keys := call.parameters.text_list("TagKeys")):
        raise bad_tag_key_error()
    await call.store.alter(queue, tag_labels(dict.fromkeys(keys)))
    return {}


async def _list_queue_tags(call: AwsCall) -> ActionResult:
    return {"Tags": (await call.requested_queue()).labels_with_prefix(TAG_LABEL_PREFIX) or None}


ACTIONS: Final[Mapping[str, Action]] = {
    "CreateQueue": _create_queue,
    "DeleteQueue": _delete_queue,
    "GetQueueAttributes": _get_queue_attributes,
    "GetQueueUrl": _get_queue_url,
    "ListDeadLetterSourceQueues": _list_dead_letter_source_queues,
    "ListQueueTags": _list_queue_tags,
    "ListQueues": _list_queues,
    "PurgeQueue": _purge_queue,
    "SetQueueAttributes": _set_queue_attributes,
    "TagQueue": _tag_queue,
    "UntagQueue": _untag_queue,
}
