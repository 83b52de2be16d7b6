"""SNS: topics, their attributes and tags."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final

from streamlog.gateways.sqs import attributes
from streamlog.gateways.sqs.call import Action, Call, tag_labels
from streamlog.gateways.sqs.errors import AwsError, invalid, missing
from streamlog.gateways.sqs.permissions import default_topic_policy
from streamlog.gateways.sqs.protocols import Result
from streamlog.gateways.sqs.resources import (
    ACCOUNT,
    ATTRIBUTE,
    NAME,
    SNS,
    TAG,
    TAGS_MAX,
    Labels,
    Resource,
    is_name,
    name_in_arn,
    topic_binding,
)
from streamlog.gateways.sqs.subscription_labels import subscriptions_of
from streamlog.gateways.sqs.subscriptions import PAGE, check_large_messages

RETENTION_S: Final = 86_400
_NAMES: Final = (
    "must be made up of only uppercase and lowercase ASCII letters, numbers, underscores, and"
    " hyphens, and must be between 1 and 256 characters long."
)


def _attributes(topic: Resource) -> dict[str, str]:
    """Return the current values of the attributes that can be set."""
    fifo = {"FifoTopic": "true", "ContentBasedDeduplication": "false"} if topic.is_fifo else {}
    return {"DisplayName": "", **fifo, **topic.labels(ATTRIBUTE)}


def _checked(name: str, given: Mapping[str, str]) -> dict[str, str]:
    rules = attributes.FIFO_TOPIC if name.endswith(".fifo") else attributes.TOPIC
    return attributes.checked(rules, given, SNS)


def _labels(given: Mapping[str, str]) -> Labels:
    return {ATTRIBUTE + key: value or None for key, value in given.items()}


def _tags(call: Call, present: Mapping[str, str]) -> Labels:
    added = {each.text("Key"): each.text("Value") for each in call.parameters.structures("Tags")}
    if len({*present, *added}) > TAGS_MAX:
        why = "Could not complete request: tag quota of per resource exceeded"
        raise AwsError("TagLimitExceeded", why)
    return tag_labels(added)


async def _create_topic(call: Call) -> Result:
    name = call.parameters.text("Name")
    given = _checked(name, call.parameters.text_map("Attributes"))
    is_fifo = given.pop("FifoTopic", "") == "true"
    if not is_name(SNS, name) or is_fifo != name.endswith(".fifo"):
        which = "Fifo Topic names must end with .fifo and" if is_fifo else "Topic names"
        raise AwsError("InvalidParameter", f"{which} {_NAMES}")
    labels = {NAME: name, **_labels(given), **_tags(call, {})}
    if (topic := await call.store.find(SNS, name)) is None:
        binding = topic_binding(name)
        if not await call.store.create(binding, RETENTION_S, {"dead.letter.topic": ""}, labels):
            topic = await call.store.find(SNS, name)
    if topic and any(_attributes(topic).get(key, "") != value for key, value in given.items()):
        raise invalid("Attributes", given, "Topic already exists with different attributes")
    return {"TopicArn": call.arn(SNS, name)}


async def _delete_topic(call: Call) -> Result:
    try:
        await call.store.delete(await call.topic())
    except AwsError as error:
        if error.name != "NotFound":
            raise
    return {}


async def _list_topics(call: Call) -> Result:
    names = await call.store.names(SNS)
    topics, token = call.page({name: {"TopicArn": call.arn(SNS, name)} for name in names}, PAGE)
    return {"Topics": topics, "NextToken": token}


async def _get_topic_attributes(call: Call) -> Result:
    topic = await call.topic()
    arn, pending = (
        call.arn(SNS, topic.name),
        [s.is_pending for s in subscriptions_of(topic).values()],
    )
    known = {
        "TopicArn": arn,
        "Owner": ACCOUNT,
        "Policy": json.dumps(default_topic_policy(arn)),
        "SubscriptionsConfirmed": pending.count(False),
        "SubscriptionsPending": pending.count(True),
        "SubscriptionsDeleted": 0,
    }
    return {"Attributes": {**known, **_attributes(topic)}}


async def _set_topic_attributes(call: Call) -> Result:
    topic, name = await call.topic(), call.parameters.required("AttributeName")
    if name == "FifoTopic":
        raise invalid("AttributeName", name, "The type of a topic can not be changed")
    given = _checked(topic.name, {name: call.parameters.text("AttributeValue")})
    check_large_messages(int(given.get("MaximumMessageSize", 0)), subscriptions_of(topic).values())
    await call.store.alter(topic, {**_labels(given), **await call.store.scope_labels(topic, given)})
    return {}


async def _tagged(call: Call) -> Resource:
    name = name_in_arn(SNS, call.parameters.required("ResourceArn"))
    if (topic := await call.store.find(SNS, name)) is None:
        raise AwsError("ResourceNotFound", "Resource does not exist")
    return topic


async def _tag_resource(call: Call) -> Result:
    topic = await _tagged(call)
    if not call.parameters.has("Tags"):
        raise missing("Tags")
    await call.store.alter(topic, _tags(call, topic.labels(TAG)))
    return {}


async def _untag_resource(call: Call) -> Result:
    labels = tag_labels(dict.fromkeys(call.parameters.texts("TagKeys")))
    await call.store.alter(await _tagged(call), labels)
    return {}


async def _list_tags_for_resource(call: Call) -> Result:
    tags = (await _tagged(call)).labels(TAG)
    return {"Tags": [{"Key": key, "Value": value} for key, value in tags.items()]}


ACTIONS: Final[Mapping[str, Action]] = {
    "CreateTopic": _create_topic,
    "DeleteTopic": _delete_topic,
    "GetTopicAttributes": _get_topic_attributes,
    "ListTagsForResource": _list_tags_for_resource,
    "ListTopics": _list_topics,
    "SetTopicAttributes": _set_topic_attributes,
    "TagResource": _tag_resource,
    "UntagResource": _untag_resource,
}
