"""Works out which arguments would have the effect of RabbitMQ's policies.

Of the policies that match a queue or an exchange, only the one with the highest priority applies.
One operator policy applies in addition. Where several give a limit, the lowest counts.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from streamlog.tools.rabbitmq_import.definitions import Definitions, Item
from streamlog.tools.rabbitmq_import.plan import Plan, label_of

_LIMITS: Final = (
    "message-ttl",
    "expires",
    "max-length",
    "max-length-bytes",
    "delivery-limit",
    "consumer-timeout",
)
_OTHERS: Final = ("overflow", "dead-letter-exchange", "dead-letter-routing-key")
_RETRIES: Final = ("delayed-retry-type", "delayed-retry-min", "delayed-retry-max")
_ARGUMENTS: Final = {
    "queue": {key: f"x-{key}" for key in (*_LIMITS, *_OTHERS, *_RETRIES)},
    "exchange": {"alternate-exchange": "alternate-exchange"},
}
_APPLIED: Final = (
    "Policies become the following arguments. An application that declares one of these must now"
    " give the same arguments, or it gets the error 406 (PRECONDITION_FAILED)."
)
_IGNORED: Final = (
    "These lose the TTLs, limits or dead-lettering that policies gave them. With --policies apply,"
    " they get the following arguments, but an application that declares them without those then"
    " gets the error 406 (PRECONDITION_FAILED)."
)
_LATER: Final = "There are no policies, so these will not apply to anything that is declared later."
_NO_EQUIVALENT: Final = (
    "These settings of policies have no equivalent. Every stored queue is replicated and on disk."
)
_UNREADABLE: Final = "The patterns of these policies cannot be read, so they are ignored."


class Policies:
    """Turns the policies of one file into arguments, and adds remarks about them to the plan."""

    def __init__(self, definitions: Definitions, plan: Plan, *, applies: bool) -> None:
        self._plan, self._applies = plan, applies
        self._layers = [self._usable(definitions[n]) for n in ("policies", "operator_policies")]

    def _usable(self, policies: list[Item]) -> list[tuple[re.Pattern[str], Item]]:
        usable = []
        for each in sorted(policies, key=lambda each: -each["priority"]):
            label, keys = label_of("policy", each), each["definition"].keys()
            if others := keys - _ARGUMENTS["queue"].keys() - _ARGUMENTS["exchange"].keys():
                self._plan.remark(_NO_EQUIVALENT, f"{label}: {', '.join(sorted(others))}")
            if keys - others:
                self._plan.remark(_LATER, f"{label}: {each['pattern']}")
            try:
                usable.append((re.compile(each["pattern"]), each))
            except re.error as error:
                self._plan.remark(_UNREADABLE, f"{label}: {error}")
        return usable

    def arguments_of(self, kind: str, item: Item) -> Item:
        """Return the arguments with which to declare a "queue" or an "exchange"."""
        own: Item = item["arguments"]
        merged, targets = dict(own), ["all", f"{kind}s"]
        if kind == "queue":
            targets.append(f"{own.get('x-queue-type', 'classic')}_queues")
        for layer in self._layers:
            for pattern, policy in layer:
                is_for_it = policy["vhost"] == item["vhost"] and policy["apply-to"] in targets
                if is_for_it and pattern.search(item["name"]):
                    _merge(merged, policy["definition"], _ARGUMENTS[kind])
                    break
        if added := [f"{k}={json.dumps(v)}" for k, v in merged.items() if own.get(k) != v]:
            self._plan.has_policies = True
            subject = f"{label_of(kind, item)}: {' '.join(added)}"
            self._plan.remark(_APPLIED if self._applies else _IGNORED, subject)
        return merged if self._applies else own


def _merge(arguments: Item, definition: Item, names: dict[str, str]) -> None:
    for key, name in names.items():
        if key in ("delivery-limit", *_RETRIES) and arguments.get("x-queue-type") != "quorum":
            continue  # RabbitMQ's classic queues have none of these.
        if key in definition:
            both: tuple[Any, Any] = arguments.get(name, definition[key]), definition[key]
            arguments[name] = both[0]
            if key in _LIMITS and all(type(each) is int for each in both):
                arguments[name] = min((each for each in both if each >= 0), default=-1)
