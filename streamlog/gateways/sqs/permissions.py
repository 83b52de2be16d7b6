"""Implements AddPermission and RemovePermission.

They edit the attribute Policy, which is stored but never enforced.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from streamlog.gateways.sqs.call import Action, AwsCall
from streamlog.gateways.sqs.errors import AwsError, invalid_parameter, missing_parameter
from streamlog.gateways.sqs.parameters import parse_json
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.resources import ACCOUNT, ATTRIBUTE_LABEL_PREFIX, SNS, SQS, AwsResource

QUEUE_ACTIONS_MAX: Final = 7
_OWNER_ONLY_ACTIONS: Final = (
    "AddPermission",
    "RemovePermission",
    "SetQueueAttributes",
    "DeleteQueue",
)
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
        "Action": [f"SNS:{action}" for action in _TOPIC_ACTIONS],
        "Resource": arn,
        "Condition": {"StringEquals": {"AWS:SourceOwner": ACCOUNT}},
    }
    return {"Version": "2008-10-17", "Id": "__default_policy_ID", "Statement": [statement]}


async def _policy_without_statement(call: AwsCall) -> tuple[AwsResource, dict[str, Any], bool]:
    """Remove the statement that the request's Label names from a copy of a queue's or topic's Policy.

    Return the queue or topic, the resulting policy, and whether there was such a statement.
    """
    resource = await (call.requested_queue() if call.service == SQS else call.requested_topic())
    arn = call.arn(call.service, resource.name)
    statement_id = call.parameters.required_text("Label")
    default_queue_policy = {"Version": "2012-10-17", "Id": f"{arn}/SQSDefaultPolicy"}
    policy = parse_json(resource.attribute("Policy")) or (
        default_queue_policy if call.service == SQS else default_topic_policy(arn)
    )
    statements: object = policy.get("Statement", [])
    all_statements = statements if isinstance(statements, list) else [statements]
    other_statements = [
        statement
        for statement in all_statements
        if not isinstance(statement, dict) or statement.get("Sid") != statement_id
    ]
    return resource, {**policy, "Statement": other_statements}, other_statements != all_statements


async def _store_policy(
    call: AwsCall, resource: AwsResource, policy: Mapping[str, Any]
) -> ActionResult:
    policy_json = json.dumps(policy, separators=(",", ":")) if policy["Statement"] else None
    await call.store.alter(resource, {f"{ATTRIBUTE_LABEL_PREFIX}Policy": policy_json})
    return {}


def _check_queue_actions(actions: Sequence[str]) -> None:
    if len(actions) > QUEUE_ACTIONS_MAX:
        error_message = (
            f"{len(actions)} Actions were found, maximum allowed is {QUEUE_ACTIONS_MAX}."
        )
        raise AwsError("OverLimit", error_message)
    if owner_only_actions := [action for action in actions if action in _OWNER_ONLY_ACTIONS]:
        error_message = "Only the queue owner is allowed to invoke this action"
        raise invalid_parameter("ActionName", f"SQS:{owner_only_actions[0]}", error_message)


async def _add_permission(call: AwsCall) -> ActionResult:
    (resource, policy, has_statement), parameters = (
        await _policy_without_statement(call),
        call.parameters,
    )
    accounts = parameters.text_list("AWSAccountIds") or parameters.text_list("AWSAccountId")
    if not (actions := parameters.text_list("Actions") or parameters.text_list("ActionName")):
        raise missing_parameter("Actions" if call.service == SQS else "ActionName")
    if not accounts:
        raise invalid_parameter("PrincipalId", accounts, "Unable to verify")
    if call.service == SQS and not re.fullmatch("[A-Za-z0-9_-]{1,80}", parameters.text("Label")):
        reason = "It may have 1 to 80 letters, digits, hyphens and underscores"
        raise invalid_parameter("Label", parameters.text("Label"), reason)
    if has_statement and call.service == SNS:
        raise AwsError("InvalidParameter", "Statement already exists")
    if has_statement:
        raise invalid_parameter("Label", parameters.text("Label"), "Already exists")
    if call.service == SQS:
        _check_queue_actions(actions)
    elif set(actions) - {"Receive", *_TOPIC_ACTIONS}:
        raise AwsError("InvalidParameter", "Policy statement action out of service scope!")
    statement = {
        "Sid": parameters.text("Label"),
        "Effect": "Allow",
        "Principal": {
            "AWS": _single_or_list([f"arn:aws:iam::{account}:root" for account in accounts])
        },
        "Action": _single_or_list([f"{call.service.upper()}:{action}" for action in actions]),
        "Resource": call.arn(call.service, resource.name),
    }
    policy["Statement"].append(statement)
    return await _store_policy(call, resource, policy)


def _single_or_list(values: list[str]) -> str | list[str]:
    return values[0] if len(values) == 1 else values


async def _remove_permission(call: AwsCall) -> ActionResult:
    resource, policy, had_statement = await _policy_without_statement(call)
    if not had_statement and call.service != SNS:
        raise invalid_parameter(
            "Label", call.parameters.text("Label"), "can't find label on existing policy"
        )
    return await _store_policy(call, resource, policy)


ACTIONS: Final[Mapping[str, Action]] = {
    "AddPermission": _add_permission,
    "RemovePermission": _remove_permission,
}
