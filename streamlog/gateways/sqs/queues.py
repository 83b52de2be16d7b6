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
_DEFAULTS: Final = {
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
    return int(queue.attribute(attribute) or _DEFAULTS[attribute])


def config_of(queue: AwsResource) -> QueueConfig:
    """Return the settings of the streamlog queue that implements an SQS queue."""
    return QueueConfig.from_overrides(queue.description.settings)


async def dead_letter_sources(call: AwsCall, queue: AwsResource) -> list[str]:
    """Return the names of the queues that use this queue as their dead-letter queue."""
    every = await call.store.list_resources(SQS)
    return [each.name for each in every if config_of(each).dead_letter_topic == queue.stored_name]


def visible_message_count(queue: AwsResource) -> int:
    """Return the approximate number of messages that can be received."""
    return queue.description.ready + queue.description.unread


def _current_attributes(call: AwsCall, queue: AwsResource) -> dict[str, str]:
    """Return the current values of an SQS queue's settable attributes, such as VisibilityTimeout."""
    config = config_of(queue)
    found = {
        **_DEFAULTS,
        **(_FIFO_DEFAULTS if queue.is_fifo else {}),
        **queue.labels_with_prefix(ATTRIBUTE_LABEL_PREFIX),
    }
    found["VisibilityTimeout"] = str(config.lease_ms // 1_000)
    if config.dead_letter_topic.startswith(f"{SQS}."):
        target = config.dead_letter_topic.removeprefix(f"{SQS}.")
        found["RedrivePolicy"] = _redrive_policy(call, target, config.max_deliveries)
    return found


def _redrive_policy(call: AwsCall, target: str, count: int) -> str:
    return json.dumps({"deadLetterTargetArn": call.arn(SQS, target), "maxReceiveCount": count})


async def _requested_attributes(call: AwsCall, name: str) -> dict[str, str]:
    """Validate the Attributes of a request for the queue `name`, and return them normalized.

    They can then be compared with the result of `_current_attributes`.
    """
    is_fifo = name.endswith(".fifo")
    rules = attributes.FIFO_QUEUE_RULES if is_fifo else attributes.QUEUE_RULES
    requested = attributes.validate_attributes(rules, call.parameters.text_map("Attributes"), SQS)
    usual = "false" if call.action == "CreateQueue" else str(is_fifo).lower()
    if (requested.pop("FifoQueue", usual) == "true") != is_fifo:
        if call.action != "CreateQueue":
            raise AwsError(
                "InvalidAttributeValue",
                f"Invalid value for the parameter FifoQueue. {name} is a"
                f" {'FIFO' if is_fifo else 'standard'} queue, and a queue's type cannot be changed.",
            )
        raise invalid_parameter(
            "QueueName", name, "It must end in .fifo if, and only if, FifoQueue is true"
        )
    if policy := parse_json(requested.get("RedrivePolicy", "")):
        target = await call.store.find(SQS, name_in_arn(SQS, policy["deadLetterTargetArn"]))
        if target is None:
            why = "Dead letter target does not exist"
        elif target.is_fifo != is_fifo or target.name == name:
            why = "Dead-letter queue must be another queue of the same type"
        elif not _allows_redrive_from(target, name):
            why = "The RedriveAllowPolicy of the dead-letter queue does not allow this queue"
        else:
            count = int(policy.get("maxReceiveCount", attributes.DEFAULT_MAX_RECEIVE_COUNT))
            return {**requested, "RedrivePolicy": _redrive_policy(call, target.name, count)}
        raise invalid_parameter("RedrivePolicy", requested["RedrivePolicy"], why)
    return requested


def _check_fifo_throughput_limit(present: Mapping[str, str], requested: Mapping[str, str]) -> None:
    names = "FifoThroughputLimit", "DeduplicationScope"
    limit, scope = ({**present, **requested}.get(name) for name in names)
    if requested.keys() & names and limit == "perMessageGroupId" and scope != "messageGroup":
        why = "FifoThroughputLimit can be perMessageGroupId only if DeduplicationScope is messageGroup."
        raise AwsError("InvalidAttributeValue", why)


def _allows_redrive_from(target: AwsResource, source: str) -> bool:
    policy = parse_json(target.attribute("RedriveAllowPolicy"))
    if not policy or policy["redrivePermission"] == "allowAll":
        return True
    return any(name_in_arn(SQS, each) == source for each in policy.get("sourceQueueArns") or ())


def _to_labels_and_settings(requested: Mapping[str, str]) -> tuple[LabelChanges, dict[str, str]]:
    """Convert attributes to the labels and the queue settings that store them."""
    labels = dict[str, str | None]()
    settings = {}
    for name, value in requested.items():
        if name == "VisibilityTimeout":
            settings["lease.ms"] = str(max(100, int(value) * 1_000))  # 100 reads as 0 s.
        elif name != "RedrivePolicy":
            labels[ATTRIBUTE_LABEL_PREFIX + name] = value or None
        elif policy := parse_json(value):
            target = name_in_arn(SQS, policy["deadLetterTargetArn"])
            settings["dead.letter.topic"] = stored_name(SQS, target)
            settings["max.deliveries"] = str(policy["maxReceiveCount"])
        else:
            settings.update(_NO_REDRIVE)
    return labels, settings


def _validated_tag_labels(
    name: str, present: Mapping[str, str], added: Mapping[str, str]
) -> LabelChanges:
    if len({*present, *added}) > TAGS_MAX:
        raise AwsError("InvalidParameterValue", f"Too many tags added for queue {name}.")
    return tag_labels(added)


async def _create_queue(call: AwsCall) -> ActionResult:
    if not is_valid_name(SQS, name := call.parameters.text("QueueName")):
        why = "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length"
        raise AwsError("InvalidParameterValue", why)
    requested = await _requested_attributes(call, name)
    tags = _validated_tag_labels(
        name, {}, call.parameters.text_map("tags") or call.parameters.text_map("Tags")
    )
    if (queue := await call.store.find(SQS, name)) is None:
        _check_fifo_throughput_limit({}, requested)
        labels, settings = _to_labels_and_settings(requested)
        settings = {
            **_NEW_QUEUE_SETTINGS,
            "order": "key" if name.endswith(".fifo") else "none",
            **settings,
        }
        retention_s = int(requested.get(_RETENTION_ATTRIBUTE, _DEFAULTS[_RETENTION_ATTRIBUTE]))
        binding = Binding(stored_name(SQS, name))
        if not await call.store.create(binding, retention_s, settings, {**labels, **tags}):
            queue = await call.store.find(SQS, name)
    if queue is not None:
        present = _current_attributes(call, queue)
        if others := [key for key, value in requested.items() if present.get(key, "") != value]:
            why = "A queue already exists with the same name and a different value for attribute"
            raise AwsError("QueueNameExists", f"{why} {others[0]}")
    return {"QueueUrl": call.queue_url(name)}


async def _set_queue_attributes(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    if not call.parameters.has("Attributes"):
        raise missing_parameter("Attributes")
    requested = await _requested_attributes(call, queue.name)
    _check_fifo_throughput_limit(queue.labels_with_prefix(ATTRIBUTE_LABEL_PREFIX), requested)
    labels, settings = _to_labels_and_settings(requested)
    labels = {**labels, **await call.store.deduplication_scope_labels(queue, requested)}
    before_s = numeric_attribute(queue, _RETENTION_ATTRIBUTE)
    after_s = int(requested.get(_RETENTION_ATTRIBUTE, before_s))
    if _RETENTION_ATTRIBUTE in requested:  # An operator may have shortened the topic's retention.
        before_s = await _retention_s(call, queue)
    if after_s > before_s:  # Whichever step fails, the topic keeps messages long enough.
        await call.store.set_retention(queue, after_s)
    await call.store.alter(queue, {**labels, "modified_ms": str(now_ms())}, settings)
    if after_s != before_s:
        await _sync_topic_retention(call, queue)
    return {}


async def _retention_s(call: AwsCall, queue: AwsResource) -> int:
    """Return the queue's retention period, or that of its topic if it is shorter."""
    own_s = numeric_attribute(queue, _RETENTION_ATTRIBUTE)
    kept_s = await call.store.topic_retention_s(queue)
    return own_s if kept_s is None else min(own_s, kept_s)


async def _sync_topic_retention(call: AwsCall, queue: AwsResource) -> None:
    """Set the retention of the topic behind an SQS queue to the queue's MessageRetentionPeriod.

    Repeat that if a concurrent call has changed the attribute meanwhile.
    """
    written_s = 0
    while latest := await call.store.describe(queue.stored_name):
        if (wanted_s := numeric_attribute(latest, _RETENTION_ATTRIBUTE)) == written_s:
            return
        await call.store.set_retention(queue, written_s := wanted_s)


async def _count_delayed_fifo_messages(call: AwsCall, queue: AwsResource) -> int:
    """Estimate how many messages of a FIFO queue are still waiting for the queue's delay to pass."""
    if not (queue.is_fifo and queue.delay_s and visible_message_count(queue)):
        return 0
    try:
        first = await call.store.reader.find_offset(queue, now_ms() - queue.delay_s * 1_000)
        return min(visible_message_count(queue), await call.store.reader.find_offset(queue) - first)
    except PermissionDenied:  # The caller may describe the queue, but not its topic.
        return 0


async def _get_queue_attributes(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    names = call.parameters.text_list("AttributeNames")
    described = queue.description
    early = await _count_delayed_fifo_messages(call, queue)
    found = {
        "QueueArn": call.arn(SQS, queue.name),
        "ApproximateNumberOfMessages": str(visible_message_count(queue) - early),
        "ApproximateNumberOfMessagesNotVisible": str(described.leased),
        "CreatedTimestamp": str(described.created_at_ms // 1_000),
        "LastModifiedTimestamp": str(
            int(described.labels.get("modified_ms", described.created_at_ms)) // 1_000
        ),
        **_current_attributes(call, queue),
    }
    for name in names:
        if name not in ("All", _DELAYED_ATTRIBUTE, *found, *attributes.FIFO_QUEUE_RULES):
            raise AwsError("InvalidAttributeName", f"Unknown Attribute {name:.300}.")
    if {"All", _RETENTION_ATTRIBUTE} & {*names}:
        found[_RETENTION_ATTRIBUTE] = str(await _retention_s(call, queue))
    if {"All", _DELAYED_ATTRIBUTE} & {*names}:
        try:
            found[_DELAYED_ATTRIBUTE] = str(
                described.delayed + early + await call.store.count_delayed(queue)
            )
        except PermissionDenied:  # This needs READ on the topic, which a sender may lack.
            if _DELAYED_ATTRIBUTE in names:
                raise
    return {"Attributes": {k: v for k, v in found.items() if {"All", k} & {*names}} or None}


async def _get_queue_url(call: AwsCall) -> ActionResult:
    if await call.store.find(SQS, name := call.parameters.required_text("QueueName")) is None:
        raise no_queue_error()
    return {"QueueUrl": call.queue_url(name)}


def _page_of_urls(call: AwsCall, names: list[str]) -> tuple[list[str], str | None]:
    size = call.parameters.number("MaxResults", 1, PAGE_SIZE_MAX)
    urls, token = call.paginate(
        {name: call.queue_url(name) for name in names}, size or PAGE_SIZE_MAX
    )
    return urls, token if size else None


async def _list_queues(call: AwsCall) -> ActionResult:
    urls, token = _page_of_urls(
        call, await call.store.list_names(SQS, call.parameters.text("QueueNamePrefix"))
    )
    return {"QueueUrls": urls or None, "NextToken": token}


async def _list_dead_letter_source_queues(call: AwsCall) -> ActionResult:
    urls, token = _page_of_urls(call, await dead_letter_sources(call, await call.requested_queue()))
    return {"queueUrls": urls, "NextToken": token}


async def _delete_queue(call: AwsCall) -> ActionResult:
    await call.store.delete(await call.requested_queue())
    return {}


async def _purge_queue(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue()
    if abs(now_ms() - int(queue.description.labels.get("purged_ms", 0))) < PURGE_COOLDOWN_MS:
        why = f"Only one PurgeQueue operation on {queue.name} is allowed every 60 seconds."
        raise AwsError("PurgeQueueInProgress", why)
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
