"""Implements the SNS actions that create, change, list and delete subscriptions.

A subscription's id is derived from its protocol and endpoint, so subscribing twice makes one
subscription. The user who last called Subscribe or set the RedrivePolicy owns the subscription, and
must be allowed to read the topic and to send to its queues. `subscription_labels` says how a
subscription is stored.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from typing import Final

from streamlog.gateways.sqs import attributes, filter_policy
from streamlog.gateways.sqs.call import Action, AwsCall
from streamlog.gateways.sqs.errors import AwsError, invalid_parameter
from streamlog.gateways.sqs.messages import deterministic_uuid
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.resources import (
    ACCOUNT,
    SNS,
    SQS,
    TOPIC_MESSAGE_BYTES,
    AwsResource,
    LabelChanges,
    name_in_arn,
    topic_message_bytes_max,
)
from streamlog.gateways.sqs.subscription_labels import (
    SnsSubscription,
    labels_size_bytes,
    mask_endpoint,
    stale_position_removals,
    subscriptions_of,
)
from streamlog.model import shares

PAGE_SIZE: Final = 100
PENDING_PROTOCOLS: Final = ("http", "https", "email", "email-json")
"""The SNS protocols whose subscriptions are accepted, but stay pending and never get messages.

They would need a confirmation by the endpoint, for which the gateway never asks.
"""
LARGE_TOPIC_SUBSCRIPTIONS_MAX: Final = 100
LABEL_BYTES: Final = 48 << 10
"""The most bytes that one user's subscriptions may take in the labels that store an SNS topic's data.

Other users have a reserve beyond this. The total still fits into the definition of the streamlog
queue that holds the labels.
"""
_SUBSCRIPTION_FIELD_NAMES: Final = ("Protocol", "Endpoint", *attributes.SUBSCRIPTION_RULES)


def _subscription_summary(
    call: AwsCall, topic: AwsResource, subscription: SnsSubscription
) -> dict[str, str]:
    arn = call.arn(SNS, topic.name)
    protocol_and_endpoint = {key: subscription.fields[key] for key in ("Protocol", "Endpoint")}
    return {
        "SubscriptionArn": f"{arn}:{subscription.id}",
        "TopicArn": arn,
        "Owner": ACCOUNT,
        **protocol_and_endpoint,
    }


def _attributes_with_defaults(subscription: SnsSubscription) -> dict[str, str]:
    defaults = {"RawMessageDelivery": "false", "FilterPolicyScope": "MessageAttributes"}
    return {**defaults, **subscription.fields}


def _check_endpoint(topic: AwsResource, protocol: str, endpoint: str) -> None:
    if protocol in PENDING_PROTOCOLS:
        return
    if protocol != SQS:
        raise invalid_parameter(
            "Protocol", protocol, "This gateway delivers by the protocol sqs only"
        )
    if not (name := name_in_arn(SQS, endpoint)):
        raise AwsError("InvalidParameter", "Invalid parameter: SQS endpoint ARN")
    if name.endswith(".fifo") and not topic.is_fifo:
        # The prefix is doubled on purpose. Other implementations of SNS return the same text.
        raise AwsError(
            "InvalidParameter",
            "Invalid parameter: Invalid parameter: Endpoint Reason: FIFO SQS Queues can not be"
            " subscribed to standard SNS topics",
        )


def check_max_message_size_allowed(
    message_bytes: int, subscriptions: Collection[SnsSubscription]
) -> None:
    """Raise AwsError unless a topic with these subscriptions may have this MaximumMessageSize."""
    has_pending_subscription = any(subscription.is_pending for subscription in subscriptions)
    if message_bytes > TOPIC_MESSAGE_BYTES and (
        has_pending_subscription or len(subscriptions) > LARGE_TOPIC_SUBSCRIPTIONS_MAX
    ):
        raise AwsError(
            "InvalidParameter",
            f"Invalid parameter: A topic with a MaximumMessageSize above {TOPIC_MESSAGE_BYTES} may have"
            f" up to {LARGE_TOPIC_SUBSCRIPTIONS_MAX} subscriptions, all with the protocol sqs",
        )


def _check_filter(subscription: SnsSubscription) -> None:
    if policy_json := subscription.fields.get("FilterPolicy"):
        filter_policy.compile_policy(policy_json, on_body=subscription.filters_body)


def _check_label_space(
    topic: AwsResource, changed_subscription: SnsSubscription, error_name: str
) -> None:
    """Raise AwsError if a subscription would exceed its owner's share of the topic's label space.

    A topic stores its subscriptions in labels of limited total size. `error_name` is the error's name.
    """
    current_subscriptions = subscriptions_of(topic)
    old_size_bytes = (
        labels_size_bytes(current_subscriptions[changed_subscription.id].all_labels(topic))
        if changed_subscription.id in current_subscriptions
        else 0
    )
    used_bytes = labels_size_bytes(topic.description.labels)
    owner_bytes = sum(
        labels_size_bytes(subscription.all_labels(topic))
        for subscription in current_subscriptions.values()
        if subscription.owner == changed_subscription.owner
    )
    available_bytes = shares.available_to_user(LABEL_BYTES, used_bytes, owner_bytes)
    if (
        not changed_subscription.proof
    ):  # Without keys, all callers are one user and need no reserve.
        available_bytes = max(0, shares.limit_with_reserve(LABEL_BYTES) - used_bytes)
    if (
        needed_bytes := labels_size_bytes(changed_subscription.all_labels(topic)) - old_size_bytes
    ) > available_bytes:
        raise AwsError(
            error_name,
            f"The subscription needs {needed_bytes:,} more bytes of the topic's labels, and {available_bytes:,} are"
            f" free{shares.describe_user_share(changed_subscription.owner, owner_bytes)}. Remove subscriptions or shorten policies.",
        )


async def _assign_to_caller(
    call: AwsCall, topic: AwsResource, subscription: SnsSubscription
) -> SnsSubscription:
    """Return the subscription with the caller as its owner, signed with the caller's API key.

    Raises PermissionDenied unless the caller may read the topic and send to the subscription's queues.
    """
    await call.store.check_may_read(topic)
    await call.store.check_may_send(subscription.destinations)
    owned_subscription = replace(subscription, owner=await call.store.identify_user())
    return replace(
        owned_subscription, proof=call.store.sign(owned_subscription.ownership_claim(topic))
    )


def _ownership_labels(topic: AwsResource, subscription: SnsSubscription) -> LabelChanges:
    """Return the labels that store a subscription's owner, delivery offset and RedrivePolicy.

    The owner's signature covers the dead-letter queue, so they are always written together.
    """
    redrive_policy_label = subscription.field_labels(["RedrivePolicy"])
    return {
        **redrive_policy_label,
        **subscription.owner_label(),
        **subscription.progress_label(topic),
    }


async def _subscribe(call: AwsCall) -> ActionResult:
    topic = await call.requested_topic()
    parameters = call.parameters
    protocol = parameters.required_text("Protocol")
    endpoint = parameters.required_text("Endpoint")
    endpoint = mask_endpoint(
        endpoint
    )  # The gateway never calls a URL, so it has no use for a password.
    _check_endpoint(topic, protocol, endpoint)
    requested_values = attributes.validate_attributes(
        attributes.SUBSCRIPTION_RULES, parameters.text_map("Attributes"), SNS
    )
    subscription_id = deterministic_uuid(
        topic.name, protocol, name_in_arn(SQS, endpoint) or endpoint
    )
    protocol_and_endpoint = {"Protocol": protocol, "Endpoint": endpoint}
    new_subscription = SnsSubscription(
        subscription_id, {**protocol_and_endpoint, **requested_values}
    )
    _check_filter(new_subscription)
    subscriptions_by_id = subscriptions_of(topic)
    # Earlier releases derived the id from the password too.
    same_address_matches = (
        subscription
        for subscription in subscriptions_by_id.values()
        if {*subscription.fields.items()} >= {*protocol_and_endpoint.items()}
    )
    existing_subscription = subscriptions_by_id.get(subscription_id) or next(
        same_address_matches, None
    )
    if existing_subscription and any(
        _attributes_with_defaults(existing_subscription).get(key, "") != value
        for key, value in requested_values.items()
    ):
        raise invalid_parameter(
            "Attributes", requested_values, "Subscription already exists with different attributes"
        )
    owned_subscription = await _assign_to_caller(
        call, topic, existing_subscription or new_subscription
    )
    if owned_subscription != existing_subscription:
        _check_label_space(topic, owned_subscription, "SubscriptionLimitExceeded")
        if existing_subscription is None:
            check_max_message_size_allowed(
                topic_message_bytes_max(topic), [*subscriptions_by_id.values(), owned_subscription]
            )
            owned_subscription = replace(
                owned_subscription, position=await call.store.reader.find_offset(topic)
            )
        field_labels = (
            {}
            if existing_subscription
            else owned_subscription.field_labels(_SUBSCRIPTION_FIELD_NAMES)
        )
        await call.store.alter(
            topic,
            {
                **stale_position_removals(topic),
                **field_labels,
                **_ownership_labels(topic, owned_subscription),
            },
        )
        call.fan_out.mark_changed(topic)
    return {
        "SubscriptionArn": _subscription_summary(call, topic, owned_subscription)["SubscriptionArn"]
    }


async def _find_subscription(call: AwsCall) -> tuple[AwsResource, SnsSubscription] | None:
    topic_arn, _, subscription_id = (
        arn := call.parameters.required_text("SubscriptionArn")
    ).rpartition(":")
    if topic_arn.count(":") != 5:
        raise invalid_parameter(
            "SubscriptionArn", arn, f"It must look like {call.arn(SNS, 'NAME')}:ID"
        )
    topic = await call.store.find(SNS, name_in_arn(SNS, topic_arn))
    subscription = subscriptions_of(topic).get(subscription_id) if topic else None
    return (topic, subscription) if topic and subscription else None


async def _require_subscription(call: AwsCall) -> tuple[AwsResource, SnsSubscription]:
    if (topic_and_subscription := await _find_subscription(call)) is None:
        raise AwsError("NotFound", "Subscription does not exist")
    return topic_and_subscription


async def _unsubscribe(call: AwsCall) -> ActionResult:
    if topic_and_subscription := await _find_subscription(call):
        topic, subscription = topic_and_subscription
        await call.store.alter(topic, dict.fromkeys(subscription.all_labels(topic)))
    return {}


async def _get_attributes(call: AwsCall) -> ActionResult:
    topic, subscription = await _require_subscription(call)
    attributes = {
        **_subscription_summary(call, topic, subscription),
        **_attributes_with_defaults(subscription),
    }
    attributes["PendingConfirmation"] = str(subscription.is_pending).lower()
    attributes["ConfirmationWasAuthenticated"] = str(not subscription.is_pending).lower()
    if "FilterPolicy" not in attributes:
        del attributes["FilterPolicyScope"]
    if subscription.owner:
        attributes["SubscriptionPrincipal"] = subscription.owner
    if problem := await call.fan_out.delivery_problem(topic, subscription):
        attributes["DeliveryProblem"] = problem
    return {"Attributes": attributes}


async def _set_attributes(call: AwsCall) -> ActionResult:
    topic, existing_subscription = await _require_subscription(call)
    requested_values = {
        call.parameters.required_text("AttributeName"): call.parameters.text("AttributeValue")
    }
    fields = {
        **existing_subscription.fields,
        **attributes.validate_attributes(attributes.SUBSCRIPTION_RULES, requested_values, SNS),
    }
    _check_filter(changed_subscription := replace(existing_subscription, fields=fields))
    owned_subscription = await _assign_to_caller(
        call, topic, changed_subscription
    )  # Any change needs all the permissions.
    if "RedrivePolicy" in requested_values:
        changed_subscription = owned_subscription
        labels = _ownership_labels(topic, owned_subscription)
    else:
        filter_fields = {
            "FilterPolicy",
            "FilterPolicyScope",
        }  # They are written as they were checked.
        labels = changed_subscription.field_labels(
            filter_fields if filter_fields & requested_values.keys() else requested_values
        )
    _check_label_space(topic, changed_subscription, "FilterPolicyLimitExceeded")
    await call.store.alter(topic, labels)
    call.fan_out.mark_changed(topic)
    return {}


def _subscription_page(call: AwsCall, topics: Iterable[AwsResource]) -> ActionResult:
    summaries = (
        _subscription_summary(call, topic, subscription)
        for topic in topics
        for subscription in subscriptions_of(topic).values()
    )
    page, next_token = call.paginate(
        {summary["SubscriptionArn"]: summary for summary in summaries}, PAGE_SIZE
    )
    return {"Subscriptions": page, "NextToken": next_token}


async def _list_subscriptions(call: AwsCall) -> ActionResult:
    return _subscription_page(call, await call.store.list_resources(SNS))


async def _list_by_topic(call: AwsCall) -> ActionResult:
    return _subscription_page(call, [await call.requested_topic()])


ACTIONS: Final[Mapping[str, Action]] = {
    "GetSubscriptionAttributes": _get_attributes,
    "ListSubscriptions": _list_subscriptions,
    "ListSubscriptionsByTopic": _list_by_topic,
    "SetSubscriptionAttributes": _set_attributes,
    "Subscribe": _subscribe,
    "Unsubscribe": _unsubscribe,
}
