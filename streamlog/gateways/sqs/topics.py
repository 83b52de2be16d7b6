"""SNS: topics, their attributes and tags."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final

from streamlog.gateways.sqs import attributes
from streamlog.gateways.sqs.call import Action, AwsCall, tag_labels
from streamlog.gateways.sqs.errors import AwsError, invalid_parameter, missing_parameter
from streamlog.gateways.sqs.permissions import default_topic_policy
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.resources import (
    ACCOUNT,
    ATTRIBUTE_LABEL_PREFIX,
    NAME_LABEL,
    SNS,
    TAG_LABEL_PREFIX,
    TAGS_MAX,
    AwsResource,
    LabelChanges,
    binding_for_sns_topic,
    is_valid_name,
    name_in_arn,
)
from streamlog.gateways.sqs.subscription_labels import subscriptions_of
from streamlog.gateways.sqs.subscriptions import PAGE_SIZE, check_max_message_size_allowed

RETENTION_S: Final = 86_400
_NAME_RULE_TEXT: Final = (
    "must be made up of only uppercase and lowercase ASCII letters, numbers, underscores, and"
    " hyphens, and must be between 1 and 256 characters long."
)


def _current_attributes(topic: AwsResource) -> dict[str, str]:
    """Return the current values of an SNS topic's settable attributes."""
    fifo_defaults = (
        {"FifoTopic": "true", "ContentBasedDeduplication": "false"} if topic.is_fifo else {}
    )
    return {"DisplayName": "", **fifo_defaults, **topic.labels_with_prefix(ATTRIBUTE_LABEL_PREFIX)}


def _validate_attributes(topic_name: str, requested_values: Mapping[str, str]) -> dict[str, str]:
    validators_by_attribute = (
        attributes.FIFO_TOPIC_RULES if topic_name.endswith(".fifo") else attributes.TOPIC_RULES
    )
    return attributes.validate_attributes(validators_by_attribute, requested_values, SNS)


def _attribute_labels(requested_values: Mapping[str, str]) -> LabelChanges:
    return {ATTRIBUTE_LABEL_PREFIX + key: value or None for key, value in requested_values.items()}


def _validated_tag_labels(call: AwsCall, current_tags: Mapping[str, str]) -> LabelChanges:
    new_tags = {tag.text("Key"): tag.text("Value") for tag in call.parameters.structures("Tags")}
    if len({*current_tags, *new_tags}) > TAGS_MAX:
        error_message = "Could not complete request: tag quota of per resource exceeded"
        raise AwsError("TagLimitExceeded", error_message)
    return tag_labels(new_tags)


async def _create_topic(call: AwsCall) -> ActionResult:
    name = call.parameters.text("Name")
    requested_values = _validate_attributes(name, call.parameters.text_map("Attributes"))
    is_fifo = requested_values.pop("FifoTopic", "") == "true"
    if not is_valid_name(SNS, name) or is_fifo != name.endswith(".fifo"):
        error_prefix = "Fifo Topic names must end with .fifo and" if is_fifo else "Topic names"
        raise AwsError("InvalidParameter", f"{error_prefix} {_NAME_RULE_TEXT}")
    labels = {
        NAME_LABEL: name,
        **_attribute_labels(requested_values),
        **_validated_tag_labels(call, {}),
    }
    if (topic := await call.store.find(SNS, name)) is None:
        binding = binding_for_sns_topic(name)
        if not await call.store.create(binding, RETENTION_S, {"dead.letter.topic": ""}, labels):
            topic = await call.store.find(SNS, name)
    if topic and any(
        _current_attributes(topic).get(key, "") != value for key, value in requested_values.items()
    ):
        raise invalid_parameter(
            "Attributes", requested_values, "Topic already exists with different attributes"
        )
    return {"TopicArn": call.arn(SNS, name)}


async def _delete_topic(call: AwsCall) -> ActionResult:
    try:
        await call.store.delete(await call.requested_topic())
    except AwsError as error:
        if error.name != "NotFound":
            raise
    return {}


async def _list_topics(call: AwsCall) -> ActionResult:
    names = await call.store.list_names(SNS)
    topics, next_token = call.paginate(
        {name: {"TopicArn": call.arn(SNS, name)} for name in names}, PAGE_SIZE
    )
    return {"Topics": topics, "NextToken": next_token}


async def _get_topic_attributes(call: AwsCall) -> ActionResult:
    topic = await call.requested_topic()
    arn = call.arn(SNS, topic.name)
    pending_flags = [subscription.is_pending for subscription in subscriptions_of(topic).values()]
    base_attributes = {
        "TopicArn": arn,
        "Owner": ACCOUNT,
        "Policy": json.dumps(default_topic_policy(arn)),
        "SubscriptionsConfirmed": pending_flags.count(False),
        "SubscriptionsPending": pending_flags.count(True),
        "SubscriptionsDeleted": 0,
    }
    return {"Attributes": {**base_attributes, **_current_attributes(topic)}}


async def _set_topic_attributes(call: AwsCall) -> ActionResult:
    topic = await call.requested_topic()
    name = call.parameters.required_text("AttributeName")
    if name == "FifoTopic":
        raise invalid_parameter("AttributeName", name, "The type of a topic can not be changed")
    requested_values = _validate_attributes(
        topic.name, {name: call.parameters.text("AttributeValue")}
    )
    check_max_message_size_allowed(
        int(requested_values.get("MaximumMessageSize", 0)), subscriptions_of(topic).values()
    )
    await call.store.alter(
        topic,
        {
            **_attribute_labels(requested_values),
            **await call.store.deduplication_scope_labels(topic, requested_values),
        },
    )
    return {}


async def _topic_of_resource_arn(call: AwsCall) -> AwsResource:
    name = name_in_arn(SNS, call.parameters.required_text("ResourceArn"))
    if (topic := await call.store.find(SNS, name)) is None:
        raise AwsError("ResourceNotFound", "Resource does not exist")
    return topic


async def _tag_resource(call: AwsCall) -> ActionResult:
    topic = await _topic_of_resource_arn(call)
    if not call.parameters.has("Tags"):
        raise missing_parameter("Tags")
    await call.store.alter(
        topic, _validated_tag_labels(call, topic.labels_with_prefix(TAG_LABEL_PREFIX))
    )
    return {}


async def _untag_resource(call: AwsCall) -> ActionResult:
    labels = tag_labels(dict.fromkeys(call.parameters.text_list("TagKeys")))
    await call.store.alter(await _topic_of_resource_arn(call), labels)
    return {}


async def _list_tags_for_resource(call: AwsCall) -> ActionResult:
    tags = (await _topic_of_resource_arn(call)).labels_with_prefix(TAG_LABEL_PREFIX)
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
