"""Works out which arguments would have the effect of RabbitMQ's policies.

Of the policies that match a queue or an exchange, only the one with the highest priority applies.
One operator policy applies in addition. Where several give a limit, the lowest counts.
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
_OTHER_KEYS: Final = ("overflow", "dead-letter-exchange", "dead-letter-routing-key")
_RETRY_KEYS: Final = ("delayed-retry-type", "delayed-retry-min", "delayed-retry-max")
_ARGUMENT_NAMES: Final = {
    "queue": {key: f"x-{key}" for key in (*_LIMIT_KEYS, *_OTHER_KEYS, *_RETRY_KEYS)},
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
_LATER_DECLARATIONS_REMARK: Final = (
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
        self._layers = [
            self._compile_policies(definitions[n]) for n in ("policies", "operator_policies")
        ]

    def _compile_policies(
        self, policies: list[DefinitionItem]
    ) -> list[tuple[re.Pattern[str], DefinitionItem]]:
        usable = []
        for each in sorted(policies, key=lambda each: -each["priority"]):
            label = label_of("policy", each)
            keys = each["definition"].keys()
            if (
                others := keys
                - _ARGUMENT_NAMES["queue"].keys()
                - _ARGUMENT_NAMES["exchange"].keys()
            ):
                self._plan.add_remark(
                    _NO_EQUIVALENT_REMARK, f"{label}: {', '.join(sorted(others))}"
                )
            if keys - others:
                self._plan.add_remark(_LATER_DECLARATIONS_REMARK, f"{label}: {each['pattern']}")
            try:
                usable.append((re.compile(each["pattern"]), each))
            except re.error as error:
                self._plan.add_remark(_UNREADABLE_REMARK, f"{label}: {error}")
        return usable

    def arguments_of(self, kind: str, item: DefinitionItem) -> DefinitionItem:
        """Return the arguments with which to declare a "queue" or an "exchange".

        They include the effect of the matching policies if the user chose to apply policies.
        """
        own: DefinitionItem = item["arguments"]
        merged = dict(own)
        targets = ["all", f"{kind}s"]
        if kind == "queue":
            targets.append(f"{own.get('x-queue-type', 'classic')}_queues")
        for layer in self._layers:
            for pattern, policy in layer:
                is_for_it = policy["vhost"] == item["vhost"] and policy["apply-to"] in targets
                if is_for_it and pattern.search(item["name"]):
                    _merge_policy(merged, policy["definition"], _ARGUMENT_NAMES[kind])
                    break
        if added := [f"{k}={json.dumps(v)}" for k, v in merged.items() if own.get(k) != v]:
            self._plan.has_policies = True
            subject = f"{label_of(kind, item)}: {' '.join(added)}"
            self._plan.add_remark(
                _APPLIED_REMARK if self._applies_policies else _IGNORED_REMARK, subject
            )
        return merged if self._applies_policies else own


def _merge_policy(
    arguments: DefinitionItem, definition: DefinitionItem, names: dict[str, str]
) -> None:
    for key, name in names.items():
        if key in ("delivery-limit", *_RETRY_KEYS) and arguments.get("x-queue-type") != "quorum":
            continue  # RabbitMQ's classic queues have none of these.
        if key in definition:
            both: tuple[Any, Any] = arguments.get(name, definition[key]), definition[key]
            arguments[name] = both[0]
            if key in _LIMIT_KEYS and all(type(each) is int for each in both):
                arguments[name] = min((each for each in both if each >= 0), default=-1)
