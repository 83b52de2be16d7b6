"""Converts RabbitMQ's policies to equivalent arguments of queues and exchanges.

Of the policies that match a queue or an exchange, only the one with the highest priority applies.
One operator policy applies in addition. If a limit is set more than once, by policies or by the queue's
own arguments, the lowest is used.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from streamlog.tools.rabbitmq_import.definitions import DefinitionItem, Definitions
from streamlog.tools.rabbitmq_import.plan import RabbitImportPlan, label_of

_LIMIT_KEYS: Final = (
    "message-ttl",
    "expires",
    "max-length",
    "max-length-bytes",
    "delivery-limit",
    "consumer-timeout",
)
_OVERFLOW_AND_DEAD_LETTER_KEYS: Final = (
    "overflow",
    "dead-letter-exchange",
    "dead-letter-routing-key",
)
_RETRY_KEYS: Final = ("delayed-retry-type", "delayed-retry-min", "delayed-retry-max")
_ARGUMENT_NAMES: Final = {
    "queue": {
        key: f"x-{key}" for key in (*_LIMIT_KEYS, *_OVERFLOW_AND_DEAD_LETTER_KEYS, *_RETRY_KEYS)
    },
    "exchange": {"alternate-exchange": "alternate-exchange"},
}
_APPLIED_REMARK: Final = (
    "Policies become the following arguments. An application that declares one of these must now"
    " give the same arguments, or it gets the error 406 (PRECONDITION_FAILED)."
)
_IGNORED_REMARK: Final = (
    "These lose the TTLs, limits or dead-lettering that policies gave them. With --policies apply,"
    " they get the following arguments, but an application that declares them without those then"
    " gets the error 406 (PRECONDITION_FAILED)."
)
LATER_DECLARATIONS_REMARK: Final = (
    "There are no policies, so these will not apply to anything that is declared later."
)
_NO_EQUIVALENT_REMARK: Final = (
    "These settings of policies have no equivalent. Every stored queue is replicated and on disk."
)
_UNREADABLE_REMARK: Final = "The patterns of these policies cannot be read, so they are ignored."


class PolicyTranslator:
    """Converts RabbitMQ's policies to arguments of queues and exchanges, such as `x-max-length`.

    It also adds warnings about the policies to the import's plan.
    """

    def __init__(self, definitions: Definitions, plan: RabbitImportPlan, *, applies: bool) -> None:
        self._plan = plan
        self._applies_policies = applies
        self._user_and_operator_policies = [
            self._compile_policies(definitions[section])
            for section in ("policies", "operator_policies")
        ]

    def _compile_policies(
        self, policies: list[DefinitionItem]
    ) -> list[tuple[re.Pattern[str], DefinitionItem]]:
        compiled_policies = []
        for policy in sorted(policies, key=lambda policy: -policy["priority"]):
            label = label_of("policy", policy)
            keys = policy["definition"].keys()
            if (
                unsupported_keys := keys
                - _ARGUMENT_NAMES["queue"].keys()
                - _ARGUMENT_NAMES["exchange"].keys()
            ):
                self._plan.add_remark(
                    _NO_EQUIVALENT_REMARK, f"{label}: {', '.join(sorted(unsupported_keys))}"
                )
            if keys - unsupported_keys:
                self._plan.add_remark(LATER_DECLARATIONS_REMARK, f"{label}: {policy['pattern']}")
            try:
                compiled_policies.append((re.compile(policy["pattern"]), policy))
            except re.error as error:
                self._plan.add_remark(_UNREADABLE_REMARK, f"{label}: {error}")
        return compiled_policies

    def arguments_of(self, kind: str, definition: DefinitionItem) -> DefinitionItem:
        """Return the arguments with which to declare a "queue" or an "exchange".

        They include the effect of the matching policies if the user chose to apply policies.
        """
        declared_arguments: DefinitionItem = definition["arguments"]
        merged_arguments = dict(declared_arguments)
        matching_apply_to_values = ["all", f"{kind}s"]
        if kind == "queue":
            matching_apply_to_values.append(
                f"{declared_arguments.get('x-queue-type', 'classic')}_queues"
            )
        for policies_by_priority in self._user_and_operator_policies:
            for pattern, policy in policies_by_priority:
                is_in_scope = (
                    policy["vhost"] == definition["vhost"]
                    and policy["apply-to"] in matching_apply_to_values
                )
                if is_in_scope and pattern.search(definition["name"]):
                    _merge_policy(merged_arguments, policy["definition"], _ARGUMENT_NAMES[kind])
                    break
        if policy_arguments := [
            f"{name}={json.dumps(value)}"
            for name, value in merged_arguments.items()
            if declared_arguments.get(name) != value
        ]:
            self._plan.has_policies = True
            subject = f"{label_of(kind, definition)}: {' '.join(policy_arguments)}"
            self._plan.add_remark(
                _APPLIED_REMARK if self._applies_policies else _IGNORED_REMARK, subject
            )
        return merged_arguments if self._applies_policies else declared_arguments


def _merge_policy(
    arguments: DefinitionItem, definition: DefinitionItem, argument_names_by_key: dict[str, str]
) -> None:
    for key, name in argument_names_by_key.items():
        if key in ("delivery-limit", *_RETRY_KEYS) and arguments.get("x-queue-type") != "quorum":
            continue  # RabbitMQ's classic queues have none of these.
        if key in definition:
            candidate_values: tuple[Any, Any] = (
                arguments.get(name, definition[key]),
                definition[key],
            )
            arguments[name] = candidate_values[0]
            if key in _LIMIT_KEYS and all(type(value) is int for value in candidate_values):
                arguments[name] = min(
                    (value for value in candidate_values if value >= 0), default=-1
                )
