"""Makes a cluster match the Service Bus queues, topics, subscriptions and rules of a Config.json.

Invariant: every new rule exists before an old one is removed. A message that matches both the old
and the new rules of a subscription therefore always reaches it, and only once.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from typing import Any, Final, NamedTuple

from streamlog.client import Admin, MessagingQueue, PermissionDenied
from streamlog.model.access.entries import USER_PREFIX
from streamlog.model.access.policy import AccessPolicy
from streamlog.model.access.rules import MESSAGING_PERMISSIONS
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.arguments import serialize_arguments
from streamlog.model.messaging.entities import is_dead_letter_queue, topic_of_subscription
from streamlog.model.messaging.names import DEFAULT_VHOST, exchange_resource, stored_name
from streamlog.tools.declarations import apply_in_stages, declaration_options_of, find_mismatches
from streamlog.tools.servicebus.config import ServiceBusConfig, refusal_text

_DEAD_LETTER_KIND: Final = "dead-letter queue"
_CREATION_ORDER: Final = (_DEAD_LETTER_KIND, "queue", "topic", "subscription", "rule")
_PROPERTY_BY_ARGUMENT: Final = {
    "x-lock-duration": "LockDuration",
    "x-message-ttl": "DefaultMessageTimeToLive",
    "x-delivery-limit": "MaxDeliveryCount",
    "x-requires-session": "RequiresSession",
    "x-dead-letter-expired": "DeadLetteringOnMessageExpiration",
}
_UNCHANGEABLE_ADVICE: Final = (
    "The settings of an existing entity cannot be changed. Restore them in the file, use a new name,"
    " or first delete the entity and its messages with 'streamlog messaging queue delete NAME'."
)


class ServiceBusChange(NamedTuple):
    """One change to make: "create" a Service Bus queue, topic, subscription or rule, or "remove" a rule.

    For a rule, `entity` is the subscription to which the rule belongs.
    """

    verb: str
    kind: str
    entity: str
    arguments: dict[str, Any]
    rule: str | None = None

    @property
    def label(self) -> str:
        """The name of the changed entity or rule for the command's output, such as "queue 'orders'"."""
        if self.rule is None:
            return f"{self.kind} {self.entity!r}"
        return f"{'old ' * (self.verb == 'remove')}rule {self.rule!r} of {self.entity!r}"


async def apply(admin: Admin, config: ServiceBusConfig) -> None:
    """Create the Service Bus entities and rules of `config`, and remove its subscriptions' other rules.

    Raises CommandFailed and ClientError.
    """
    await apply_changes(admin, await plan_changes(admin, config))


async def plan_changes(admin: Admin, config: ServiceBusConfig) -> list[ServiceBusChange]:
    """Return the changes that make the cluster match a Service Bus configuration, in a safe order.

    Raises CommandFailed if any of them is impossible.
    """
    existing_queues = {
        queue.name: queue for queue in await admin.list_messaging_queues(vhost=DEFAULT_VHOST)
    }
    existing_exchanges = {
        exchange.name: exchange for exchange in await admin.list_exchanges(vhost=DEFAULT_VHOST)
    }
    changes = await _rule_changes(admin, config)
    problems = list[str]()
    for name, arguments in config.queues.items():
        kind = "subscription" if name in config.rules else "queue"
        if name not in existing_queues:
            kind = _DEAD_LETTER_KIND if is_dead_letter_queue(name) else kind
            changes.append(ServiceBusChange("create", kind, name, arguments))
        elif not is_dead_letter_queue(name):  # Dead letters outlive a queue that is recreated.
            problems += [
                f"{kind} {name!r}: {difference}"
                for difference in _queue_differences(existing_queues[name], arguments)
            ]
    problems += [_UNCHANGEABLE_ADVICE] * bool(problems)
    for name in sorted(config.queues.keys() & existing_exchanges.keys() - existing_queues.keys()):
        problems.append(f"queue {name!r}: the cluster has a topic or an exchange of that name")
    for name in config.topics:
        if name in existing_queues:
            problems.append(f"topic {name!r}: the cluster has a queue of that name")
        elif (exchange := existing_exchanges.get(name)) is None:
            changes.append(ServiceBusChange("create", "topic", name, {}))
        elif exchange.type != "fanout" or exchange.internal or exchange.auto_delete:
            problems.append(f"topic {name!r}: the exchange of that name is not a plain fanout")
    if problems := problems or await _missing_permissions(admin, changes):
        raise CommandFailed(refusal_text(problems))
    return sorted(changes, key=_order_of_change)


async def apply_changes(admin: Admin, changes: Sequence[ServiceBusChange]) -> None:
    """Make the changes that `plan_changes` has returned. Raises ClientError."""
    stages = [list(stage) for _, stage in groupby(changes, _order_of_change)]
    await apply_in_stages(stages, partial(_apply_change, admin))


def _order_of_change(change: ServiceBusChange) -> tuple[bool, int]:
    return change.verb == "remove", _CREATION_ORDER.index(change.kind)


async def _apply_change(admin: Admin, change: ServiceBusChange) -> None:
    verb, kind, entity, arguments, rule = change
    if rule is not None:
        method = admin.declare_binding if verb == "create" else admin.delete_binding
        await method(topic_of_subscription(entity) or "", entity, key=rule, arguments=arguments)
    elif kind == "topic":
        await admin.declare_exchange(entity, "fanout")
    else:
        await admin.declare_messaging_queue(entity, arguments=arguments)


async def _rule_changes(admin: Admin, config: ServiceBusConfig) -> list[ServiceBusChange]:
    existing_rules = {
        (binding.destination, binding.key, serialize_arguments(dict(binding.arguments)))
        for binding in await admin.list_bindings(vhost=DEFAULT_VHOST, kind="queue")
        if binding.destination in config.rules
        and binding.source == topic_of_subscription(binding.destination)
    }
    configured_rules = {
        (queue, name, serialize_arguments(arguments))
        for queue, rules in config.rules.items()
        for name, arguments in rules.items()
    }
    return [
        ServiceBusChange(verb, "rule", queue, json.loads(arguments_json), name)
        for verb, rules in (
            ("create", configured_rules - existing_rules),
            ("remove", existing_rules - configured_rules),
        )
        for queue, name, arguments_json in sorted(rules)
    ]


async def _missing_permissions(admin: Admin, changes: list[ServiceBusChange]) -> list[str]:
    """Return a sentence for each ACL that the user lacks, if the user may read the ACLs."""
    if not (identity := await admin.who_am_i()).principal.startswith(USER_PREFIX):
        return []
    try:
        policy = AccessPolicy(await admin.describe_access())
    except PermissionDenied:
        return []
    principals = policy.principals_of(identity.principal.removeprefix(USER_PREFIX), identity.roles)
    missing_acls = []
    for action, entity_name in dict.fromkeys(
        action for change in changes for action in _required_actions(change)
    ):
        permission = MESSAGING_PERMISSIONS[action]
        is_queue = action.endswith("queue")
        resource = (stored_name if is_queue else exchange_resource)(DEFAULT_VHOST, entity_name)
        if not policy.decide(
            principals, permission.operation, permission.resource_type, resource
        ).allowed:
            resource_option = f"--servicebus-{'queue' if is_queue else 'topic'} {entity_name!r}"
            missing_acls.append(
                f"you need an ACL with --operation {permission.operation.name.lower()} {resource_option}"
            )
    return missing_acls


def _required_actions(change: ServiceBusChange) -> list[tuple[str, str]]:
    """Return the actions that the user must be allowed for a change, each with its queue or exchange.

    That includes sending to a dead-letter queue, because a queue moves its dead letters with its
    creator's permissions.
    """
    name = change.entity
    if change.kind == "rule":
        return [
            ("take from an exchange", topic_of_subscription(name) or ""),
            ("send to a queue", name),
        ]
    if change.kind == "topic":
        return [("declare an exchange", name)]
    verb = "send to" if change.kind == _DEAD_LETTER_KIND else "take from"
    return [("declare a queue", name), (f"{verb} a queue", name)]


def _queue_differences(queue: MessagingQueue, arguments: Mapping[str, Any]) -> Iterator[str]:
    if queue.auto_delete or queue.exclusive_to:
        yield "it exists as a temporary queue"
    options = {"arguments": arguments}
    for name, existing_value, configured_value in find_mismatches(
        "queue", declaration_options_of(queue), options
    ):
        existing_text = _property_text(name, existing_value)
        configured_text = _property_text(name, configured_value)
        yield f"{_PROPERTY_BY_ARGUMENT.get(name, name)} is {existing_text} in the cluster, but {configured_text} in the file"


def _property_text(argument_name: str, value: Any) -> str:
    if value in (None, -1):
        return "not set"
    if argument_name in ("x-lock-duration", "x-message-ttl"):
        return f"PT{value / 1_000:.15g}S"
    return json.dumps(value + 1 if argument_name == "x-delivery-limit" else value)
