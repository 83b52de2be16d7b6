"""SNS: subscriptions.

Each field is a label of the topic, "subscription.ID.FIELD", so concurrent changes do not undo each other.
The id is derived from protocol and endpoint, so subscribing twice makes one subscription.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from streamlog.sqs import attributes, filter_policy
from streamlog.sqs.call import Action, Call
from streamlog.sqs.errors import AwsError, invalid
from streamlog.sqs.messages import derived_id
from streamlog.sqs.protocols import Result
from streamlog.sqs.resources import ACCOUNT, SNS, SQS, Labels, Resource, name_in_arn, prefixed

PAGE: Final = 100
PENDING: Final = ("http", "https", "email", "email-json")
"""Protocols whose subscriptions wait for a confirmation, for which the gateway never asks."""
_LABEL: Final = "subscription."


class Subscription(NamedTuple):
    """Of a topic."""

    id: str
    fields: Mapping[str, str]
    """Protocol, Endpoint, and the attributes that are set."""

    @property
    def is_pending(self) -> bool:
        """It gets nothing."""
        return self.fields["Protocol"] != SQS

    @property
    def filters_body(self) -> bool:
        """Else the attributes."""
        return self.fields.get("FilterPolicyScope") == "MessageBody"

    def filter(self) -> filter_policy.Test | None:
        """Raises AwsError."""
        text = self.fields.get("FilterPolicy")
        return filter_policy.compiled(text, on_body=self.filters_body) if text else None

    def labels(self, fields: Iterable[str]) -> Labels:
        """The change that stores these fields."""
        return prefixed(
            f"{_LABEL}{self.id}.", {key: self.fields.get(key) or None for key in fields}
        )


def subscriptions_of(topic: Resource) -> dict[str, Subscription]:
    """By id."""
    fields: dict[str, dict[str, str]] = {}
    for key, value in topic.labels(_LABEL).items():
        id_, _, field = key.partition(".")
        fields.setdefault(id_, {})[field] = value
    return {id_: Subscription(id_, each) for id_, each in fields.items() if "Protocol" in each}


_FIELDS: Final = ("Protocol", "Endpoint", *attributes.SUBSCRIPTION)


def _summary(call: Call, topic: Resource, subscription: Subscription) -> dict[str, str]:
    arn = call.arn(SNS, topic.name)
    told = {key: subscription.fields[key] for key in ("Protocol", "Endpoint")}
    return {
        "SubscriptionArn": f"{arn}:{subscription.id}",
        "TopicArn": arn,
        "Owner": ACCOUNT,
        **told,
    }


def _attributes(subscription: Subscription) -> dict[str, str]:
    defaults = {"RawMessageDelivery": "false", "FilterPolicyScope": "MessageAttributes"}
    return {**defaults, **subscription.fields}


def _check_endpoint(topic: Resource, protocol: str, endpoint: str) -> None:
    if protocol in PENDING:
        return
    if protocol != SQS:
        raise invalid("Protocol", protocol, "This gateway delivers by the protocol sqs only")
    if not (name := name_in_arn(SQS, endpoint)):
        raise AwsError("InvalidParameter", "Invalid parameter: SQS endpoint ARN")
    if name.endswith(".fifo") and not topic.is_fifo:
        raise AwsError(
            "InvalidParameter",
            "Invalid parameter: Invalid parameter: Endpoint Reason: FIFO SQS Queues can not be"
            " subscribed to standard SNS topics",
        )


async def _subscribe(call: Call) -> Result:
    topic, parameters = await call.topic(), call.parameters
    protocol, endpoint = parameters.required("Protocol"), parameters.required("Endpoint")
    _check_endpoint(topic, protocol, endpoint)
    given = attributes.checked(attributes.SUBSCRIPTION, parameters.text_map("Attributes"), SNS)
    id_ = derived_id(topic.name, protocol, name_in_arn(SQS, endpoint) or endpoint)
    subscription = Subscription(id_, {"Protocol": protocol, "Endpoint": endpoint, **given})
    subscription.filter()
    if (present := subscriptions_of(topic).get(id_)) is None:
        await call.store.alter(topic, subscription.labels(_FIELDS))
    elif any(_attributes(present).get(key, "") != value for key, value in given.items()):
        raise invalid("Attributes", given, "Subscription already exists with different attributes")
    return {"SubscriptionArn": _summary(call, topic, subscription)["SubscriptionArn"]}


async def _find(call: Call) -> tuple[Resource, Subscription] | None:
    topic_arn, _, id_ = (arn := call.parameters.required("SubscriptionArn")).rpartition(":")
    if topic_arn.count(":") != 5:
        raise invalid("SubscriptionArn", arn, f"It must look like {call.arn(SNS, 'NAME')}:ID")
    topic = await call.store.find(SNS, name_in_arn(SNS, topic_arn))
    subscription = subscriptions_of(topic).get(id_) if topic else None
    return (topic, subscription) if topic and subscription else None


async def _named(call: Call) -> tuple[Resource, Subscription]:
    if (found := await _find(call)) is None:
        raise AwsError("NotFound", "Subscription does not exist")
    return found


async def _unsubscribe(call: Call) -> Result:
    if found := await _find(call):
        await call.store.alter(found[0], Subscription(found[1].id, {}).labels(_FIELDS))
    return {}


async def _get_attributes(call: Call) -> Result:
    topic, subscription = await _named(call)
    told = {**_summary(call, topic, subscription), **_attributes(subscription)}
    told["PendingConfirmation"] = str(subscription.is_pending).lower()
    told["ConfirmationWasAuthenticated"] = str(not subscription.is_pending).lower()
    if "FilterPolicy" not in told:
        del told["FilterPolicyScope"]
    return {"Attributes": told}


async def _set_attributes(call: Call) -> Result:
    topic, (id_, fields) = await _named(call)
    given = {call.parameters.required("AttributeName"): call.parameters.text("AttributeValue")}
    changed = Subscription(
        id_, {**fields, **attributes.checked(attributes.SUBSCRIPTION, given, SNS)}
    )
    changed.filter()
    # Policy and scope are written together, as they were checked.
    both = {"FilterPolicy", "FilterPolicyScope"}
    await call.store.alter(topic, changed.labels(both if both & given.keys() else given))
    return {}


def _page(call: Call, topics: Iterable[Resource]) -> Result:
    every = (_summary(call, t, each) for t in topics for each in subscriptions_of(t).values())
    page, token = call.page({each["SubscriptionArn"]: each for each in every}, PAGE)
    return {"Subscriptions": page, "NextToken": token}


async def _list(call: Call) -> Result:
    return _page(call, await call.store.all(SNS))


async def _list_by_topic(call: Call) -> Result:
    return _page(call, [await call.topic()])


ACTIONS: Final[Mapping[str, Action]] = {
    "GetSubscriptionAttributes": _get_attributes,
    "ListSubscriptions": _list,
    "ListSubscriptionsByTopic": _list_by_topic,
    "SetSubscriptionAttributes": _set_attributes,
    "Subscribe": _subscribe,
    "Unsubscribe": _unsubscribe,
}
