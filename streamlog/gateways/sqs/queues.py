"""SQS: queues, their attributes and tags.

VisibilityTimeout and RedrivePolicy are settings of the queue; other attributes are labels.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final

from streamlog.client import Binding, PermissionDenied
from streamlog.gateways.sqs import attributes, deduplication
from streamlog.gateways.sqs.call import Action, Call, bad_tag_key, tag_labels
from streamlog.gateways.sqs.errors import AwsError, invalid, missing, no_queue
from streamlog.gateways.sqs.parameters import parse_json
from streamlog.gateways.sqs.protocols import Result
from streamlog.gateways.sqs.resources import (
    ATTRIBUTE,
    SQS,
    TAG,
    TAGS_MAX,
    Labels,
    Resource,
    is_name,
    name_in_arn,
    now_ms,
    stored_name,
)
from streamlog.model.settings.queue import QueueConfig

PAGE_MAX: Final = 1_000
PURGE_MS: Final = 60_000
_RETENTION: Final = "MessageRetentionPeriod"
_DELAYED: Final = "ApproximateNumberOfMessagesDelayed"
_DEFAULTS: Final = {
    "DelaySeconds": "0",
    "MaximumMessageSize": str(attributes.MESSAGE_BYTES_MAX),
    _RETENTION: str(4 * 86_400),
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
_SETTINGS: Final = {**_NO_REDRIVE, "breaker.percent": "-1", "max.open": "50000"}


def number(queue: Resource, attribute: str) -> int:
    """Return the value of a numeric attribute, or its default if it is not set."""
    return int(queue.attribute(attribute) or _DEFAULTS[attribute])


def config_of(queue: Resource) -> QueueConfig:
    """Return the queue's settings in the cluster."""
    return QueueConfig.from_overrides(queue.description.settings)


async def source_names(call: Call, queue: Resource) -> list[str]:
    """Return the names of the queues that use this queue as their dead-letter queue."""
    every = await call.store.all(SQS)
    return [each.name for each in every if config_of(each).dead_letter_topic == queue.stored_name]


def waiting(queue: Resource) -> int:
    """Return the approximate number of messages that can be received."""
    return queue.description.ready + queue.description.unread


def _attributes(call: Call, queue: Resource) -> dict[str, str]:
    """Return the current values of the attributes that can be set."""
    config = config_of(queue)
    found = {**_DEFAULTS, **(_FIFO_DEFAULTS if queue.is_fifo else {}), **queue.labels(ATTRIBUTE)}
    found["VisibilityTimeout"] = str(config.lease_ms // 1_000)
    if config.dead_letter_topic.startswith(f"{SQS}."):
        target = config.dead_letter_topic.removeprefix(f"{SQS}.")
        found["RedrivePolicy"] = _redrive_policy(call, target, config.max_deliveries)
    return found


def _redrive_policy(call: Call, target: str, count: int) -> str:
    return json.dumps({"deadLetterTargetArn": call.arn(SQS, target), "maxReceiveCount": count})


async def _given(call: Call, name: str) -> dict[str, str]:
    """Validate the request's attributes for a queue, and return them in the form of `_attributes`."""
    is_fifo = name.endswith(".fifo")
    rules = attributes.FIFO_QUEUE if is_fifo else attributes.QUEUE
    given = attributes.checked(rules, call.parameters.text_map("Attributes"), SQS)
    usual = "false" if call.action == "CreateQueue" else str(is_fifo).lower()
    if (given.pop("FifoQueue", usual) == "true") != is_fifo:
        if call.action != "CreateQueue":
            raise AwsError(
                "InvalidAttributeValue",
                f"Invalid value for the parameter FifoQueue. {name} is a"
                f" {'FIFO' if is_fifo else 'standard'} queue, and a queue's type cannot be changed.",
            )
        raise invalid("QueueName", name, "It must end in .fifo if, and only if, FifoQueue is true")
    if policy := parse_json(given.get("RedrivePolicy", "")):
        target = await call.store.find(SQS, name_in_arn(SQS, policy["deadLetterTargetArn"]))
        if target is None:
            why = "Dead letter target does not exist"
        elif target.is_fifo != is_fifo or target.name == name:
            why = "Dead-letter queue must be another queue of the same type"
        elif not _allows(target, name):
            why = "The RedriveAllowPolicy of the dead-letter queue does not allow this queue"
        else:
            count = int(policy.get("maxReceiveCount", attributes.RECEIVE_COUNT))
            return {**given, "RedrivePolicy": _redrive_policy(call, target.name, count)}
        raise invalid("RedrivePolicy", given["RedrivePolicy"], why)
    return given


def _check_throughput(present: Mapping[str, str], given: Mapping[str, str]) -> None:
    names = "FifoThroughputLimit", "DeduplicationScope"
    limit, scope = ({**present, **given}.get(name) for name in names)
    if given.keys() & names and limit == "perMessageGroupId" and scope != "messageGroup":
        why = "FifoThroughputLimit can be perMessageGroupId only if DeduplicationScope is messageGroup."
        raise AwsError("InvalidAttributeValue", why)


def _allows(target: Resource, source: str) -> bool:
    policy = parse_json(target.attribute("RedriveAllowPolicy"))
    if not policy or policy["redrivePermission"] == "allowAll":
        return True
    return any(name_in_arn(SQS, each) == source for each in policy.get("sourceQueueArns") or ())


def _stored(given: Mapping[str, str]) -> tuple[Labels, dict[str, str]]:
    """Convert attributes to the labels and the queue settings that store them."""
    labels, settings = dict[str, str | None](), {}
    for name, value in given.items():
        if name == "VisibilityTimeout":
            settings["lease.ms"] = str(max(100, int(value) * 1_000))  # 100 reads as 0 s.
        elif name != "RedrivePolicy":
            labels[ATTRIBUTE + name] = value or None
        elif policy := parse_json(value):
            target = name_in_arn(SQS, policy["deadLetterTargetArn"])
            settings["dead.letter.topic"] = stored_name(SQS, target)
            settings["max.deliveries"] = str(policy["maxReceiveCount"])
        else:
            settings.update(_NO_REDRIVE)
    return labels, settings


def _tags(name: str, present: Mapping[str, str], added: Mapping[str, str]) -> Labels:
    if len({*present, *added}) > TAGS_MAX:
        raise AwsError("InvalidParameterValue", f"Too many tags added for queue {name}.")
    return tag_labels(added)


async def _create_queue(call: Call) -> Result:
    if not is_name(SQS, name := call.parameters.text("QueueName")):
        why = "Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length"
        raise AwsError("InvalidParameterValue", why)
    given = await _given(call, name)
    tags = _tags(name, {}, call.parameters.text_map("tags") or call.parameters.text_map("Tags"))
    if (queue := await call.store.find(SQS, name)) is None:
        _check_throughput({}, given)
        labels, settings = _stored(given)
        settings = {**_SETTINGS, "order": "key" if name.endswith(".fifo") else "none", **settings}
        retention_s = int(given.get(_RETENTION, _DEFAULTS[_RETENTION]))
        binding = Binding(stored_name(SQS, name))
        if not await call.store.create(binding, retention_s, settings, {**labels, **tags}):
            queue = await call.store.find(SQS, name)
    if queue is not None:
        present = _attributes(call, queue)
        if others := [key for key, value in given.items() if present.get(key, "") != value]:
            why = "A queue already exists with the same name and a different value for attribute"
            raise AwsError("QueueNameExists", f"{why} {others[0]}")
    return {"QueueUrl": call.url(name)}


async def _set_queue_attributes(call: Call) -> Result:
    queue = await call.queue()
    if not call.parameters.has("Attributes"):
        raise missing("Attributes")
    given = await _given(call, queue.name)
    _check_throughput(queue.labels(ATTRIBUTE), given)
    labels, settings = _stored(given)
    labels = {**labels, **await call.store.scope_labels(queue, given)}
    before_s = number(queue, _RETENTION)
    after_s = int(given.get(_RETENTION, before_s))
    if _RETENTION in given:  # An operator may have shortened the topic's retention.
        before_s = await _retention_s(call, queue)
    if after_s > before_s:  # Whichever step fails, the topic keeps messages long enough.
        await call.store.retain(queue, after_s)
    await call.store.alter(queue, {**labels, "modified_ms": str(now_ms())}, settings)
    if after_s != before_s:
        await _follow_retention(call, queue)
    return {}


async def _retention_s(call: Call, queue: Resource) -> int:
    """Return the queue's retention period, or that of its topic if it is shorter."""
    own_s, kept_s = number(queue, _RETENTION), await call.store.kept_s(queue)
    return own_s if kept_s is None else min(own_s, kept_s)


async def _follow_retention(call: Call, queue: Resource) -> None:
    """Copy the queue's retention period to its topic, and repeat if a concurrent call changed it."""
    written_s = 0
    while latest := await call.store.describe(queue.stored_name):
        if (wanted_s := number(latest, _RETENTION)) == written_s:
            return
        await call.store.retain(queue, written_s := wanted_s)


async def _not_due(call: Call, queue: Resource) -> int:
    """Estimate how many messages of a FIFO queue are still waiting for the queue's delay to pass."""
    if not (queue.is_fifo and queue.delay_s and waiting(queue)):
        return 0
    try:
        first = await call.store.reader.offset(queue, now_ms() - queue.delay_s * 1_000)
        return min(waiting(queue), await call.store.reader.offset(queue) - first)
    except PermissionDenied:  # The caller may describe the queue, but not its topic.
        return 0


async def _get_queue_attributes(call: Call) -> Result:
    queue, names = await call.queue(), call.parameters.texts("AttributeNames")
    described, early = queue.description, await _not_due(call, queue)
    found = {
        "QueueArn": call.arn(SQS, queue.name),
        "ApproximateNumberOfMessages": str(waiting(queue) - early),
        "ApproximateNumberOfMessagesNotVisible": str(described.leased),
        "CreatedTimestamp": str(described.created_at_ms // 1_000),
        "LastModifiedTimestamp": str(
            int(described.labels.get("modified_ms", described.created_at_ms)) // 1_000
        ),
        **_attributes(call, queue),
    }
    for name in names:
        if name not in ("All", _DELAYED, *found, *attributes.FIFO_QUEUE):
            raise AwsError("InvalidAttributeName", f"Unknown Attribute {name:.300}.")
    if {"All", _RETENTION} & {*names}:
        found[_RETENTION] = str(await _retention_s(call, queue))
    if {"All", _DELAYED} & {*names}:
        try:
            found[_DELAYED] = str(described.delayed + early + await call.store.delayed(queue))
        except PermissionDenied:  # This needs READ on the topic, which a sender may lack.
            if _DELAYED in names:
                raise
    return {"Attributes": {k: v for k, v in found.items() if {"All", k} & {*names}} or None}


async def _get_queue_url(call: Call) -> Result:
    if await call.store.find(SQS, name := call.parameters.required("QueueName")) is None:
        raise no_queue()
    return {"QueueUrl": call.url(name)}


def _urls(call: Call, names: list[str]) -> tuple[list[str], str | None]:
    size = call.parameters.number("MaxResults", 1, PAGE_MAX)
    urls, token = call.page({name: call.url(name) for name in names}, size or PAGE_MAX)
    return urls, token if size else None


async def _list_queues(call: Call) -> Result:
    urls, token = _urls(call, await call.store.names(SQS, call.parameters.text("QueueNamePrefix")))
    return {"QueueUrls": urls or None, "NextToken": token}


async def _list_dead_letter_source_queues(call: Call) -> Result:
    urls, token = _urls(call, await source_names(call, await call.queue()))
    return {"queueUrls": urls, "NextToken": token}


async def _delete_queue(call: Call) -> Result:
    await call.store.delete(await call.queue())
    return {}


async def _purge_queue(call: Call) -> Result:
    queue = await call.queue()
    if abs(now_ms() - int(queue.description.labels.get("purged_ms", 0))) < PURGE_MS:
        why = f"Only one PurgeQueue operation on {queue.name} is allowed every 60 seconds."
        raise AwsError("PurgeQueueInProgress", why)
    labels: Labels = {}
    if queue.is_fifo:
        labels = {**await call.store.stop_caching(queue), **deduplication.forget_ids()}
    await call.store.purge(queue)
    await call.store.alter(queue, {**labels, "purged_ms": str(now_ms())})
    return {}


async def _tag_queue(call: Call) -> Result:
    queue = await call.queue()
    if not (tags := call.parameters.text_map("Tags")):
        raise missing("Tags")
    await call.store.alter(queue, _tags(queue.name, queue.labels(TAG), tags))
    return {}


async def _untag_queue(call: Call) -> Result:
    queue = await call.queue()
    if not (keys := call.parameters.texts("TagKeys")):
        raise bad_tag_key()
    await call.store.alter(queue, tag_labels(dict.fromkeys(keys)))
    return {}


async def _list_queue_tags(call: Call) -> Result:
    return {"Tags": (await call.queue()).labels(TAG) or None}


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
