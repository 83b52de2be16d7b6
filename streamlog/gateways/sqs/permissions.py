"""Implements AddPermission and RemovePermission.

They edit the attribute Policy, which is stored but never enforced.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from streamlog.gateways.sqs.call import Action, Call
from streamlog.gateways.sqs.errors import AwsError, invalid, missing
from streamlog.gateways.sqs.parameters import parse_json
from streamlog.gateways.sqs.protocols import Result
from streamlog.gateways.sqs.resources import ACCOUNT, ATTRIBUTE, SNS, SQS, Resource

QUEUE_ACTIONS_MAX: Final = 7
_OWNER_ONLY: Final = ("AddPermission", "RemovePermission", "SetQueueAttributes", "DeleteQueue")
_TOPIC_ACTIONS: Final = (
    "GetTopicAttributes",
    "SetTopicAttributes",
    "AddPermission",
    "RemovePermission",
    "DeleteTopic",
    "Subscribe",
    "ListSubscriptionsByTopic",
    "Publish",
)


def default_topic_policy(arn: str) -> dict[str, Any]:
    """Return the policy that AWS shows for a new topic."""
    statement = {
        "Sid": "__default_statement_ID",
        "Effect": "Allow",
        "Principal": {"AWS": "*"},
        "Action": [f"SNS:{each}" for each in _TOPIC_ACTIONS],
        "Resource": arn,
        "Condition": {"StringEquals": {"AWS:SourceOwner": ACCOUNT}},
    }
    return {"Version": "2008-10-17", "Id": "__default_policy_ID", "Statement": [statement]}


async def _policy(call: Call) -> tuple[Resource, dict[str, Any], bool]:
    """Return the resource, its policy without the Label's statement, and whether it had one."""
    resource = await (call.queue() if call.service == SQS else call.topic())
    arn, label = call.arn(call.service, resource.name), call.parameters.required("Label")
    usual = {"Version": "2012-10-17", "Id": f"{arn}/SQSDefaultPolicy"}
    policy = parse_json(resource.attribute("Policy")) or (
        usual if call.service == SQS else default_topic_policy(arn)
    )
    given: object = policy.get("Statement", [])
    every = given if isinstance(given, list) else [given]
    others = [each for each in every if not isinstance(each, dict) or each.get("Sid") != label]
    return resource, {**policy, "Statement": others}, others != every


async def _store(call: Call, resource: Resource, policy: Mapping[str, Any]) -> Result:
    text = json.dumps(policy, separators=(",", ":")) if policy["Statement"] else None
    await call.store.alter(resource, {f"{ATTRIBUTE}Policy": text})
    return {}


def _check_queue_actions(actions: Sequence[str]) -> None:
    if len(actions) > QUEUE_ACTIONS_MAX:
        why = f"{len(actions)} Actions were found, maximum allowed is {QUEUE_ACTIONS_MAX}."
        raise AwsError("OverLimit", why)
    if own := [each for each in actions if each in _OWNER_ONLY]:
        why = "Only the queue owner is allowed to invoke this action"
        raise invalid("ActionName", f"SQS:{own[0]}", why)


async def _add_permission(call: Call) -> Result:
    (resource, policy, was_there), given = await _policy(call), call.parameters
    accounts = given.texts("AWSAccountIds") or given.texts("AWSAccountId")
    if not (actions := given.texts("Actions") or given.texts("ActionName")):
        raise missing("Actions" if call.service == SQS else "ActionName")
    if not accounts:
        raise invalid("PrincipalId", accounts, "Unable to verify")
    if call.service == SQS and not re.fullmatch("[A-Za-z0-9_-]{1,80}", given.text("Label")):
        why = "It may have 1 to 80 letters, digits, hyphens and underscores"
        raise invalid("Label", given.text("Label"), why)
    if was_there and call.service == SNS:
        raise AwsError("InvalidParameter", "Statement already exists")
    if was_there:
        raise invalid("Label", given.text("Label"), "Already exists")
    if call.service == SQS:
        _check_queue_actions(actions)
    elif set(actions) - {"Receive", *_TOPIC_ACTIONS}:
        raise AwsError("InvalidParameter", "Policy statement action out of service scope!")
    statement = {
        "Sid": given.text("Label"),
        "Effect": "Allow",
        "Principal": {"AWS": _one_or_all([f"arn:aws:iam::{each}:root" for each in accounts])},
        "Action": _one_or_all([f"{call.service.upper()}:{each}" for each in actions]),
        "Resource": call.arn(call.service, resource.name),
    }
    policy["Statement"].append(statement)
    return await _store(call, resource, policy)


def _one_or_all(values: list[str]) -> str | list[str]:
    return values[0] if len(values) == 1 else values


async def _remove_permission(call: Call) -> Result:
    resource, policy, was_there = await _policy(call)
    if not was_there and call.service != SNS:
        raise invalid("Label", call.parameters.text("Label"), "can't find label on existing policy")
    return await _store(call, resource, policy)


ACTIONS: Final[Mapping[str, Action]] = {
    "AddPermission": _add_permission,
    "RemovePermission": _remove_permission,
}
