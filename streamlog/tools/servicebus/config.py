"""Translates the Config.json of Azure's Service Bus emulator into queues, exchanges and bindings."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging import entities
from streamlog.model.messaging.arguments import (
    LOCK_DURATION_MS,
    LOCK_DURATION_MS_MAX,
    TTL_MS_MAX,
    serialize_arguments,
)
from streamlog.model.messaging.conditions import (
    CORRELATION_FILTER,
    SQL_FILTER,
    compile_binding_filter,
)
from streamlog.model.messaging.names import NAME_BYTES_MAX, RESERVED_PREFIXES
from streamlog.model.messaging.sql_filters import SYSTEM_PROPERTIES
from streamlog.model.messaging.values import Table
from streamlog.model.text import printable
from streamlog.tools.servicebus.document import ConfigSection

PROBLEMS_SHOWN_MAX: Final = 50
_PATH_CHARACTERS_MAX: Final = NAME_BYTES_MAX - len(entities.DEAD_LETTER_SUFFIX)
_TTL_PROPERTY: Final = "DefaultMessageTimeToLive"
_UNSUPPORTED_PROPERTIES: Final = {
    "RequiresDuplicateDetection": bool,
    "ForwardTo": str,
    "ForwardDeadLetteredMessagesTo": str,
    "AutoDeleteOnIdle": str,
    "EnablePartitioning": bool,
    "MaxSizeInMegabytes": int,
}
_TOPIC_PROPERTIES: Final = (
    _TTL_PROPERTY,
    "DuplicateDetectionHistoryTimeWindow",
    *_UNSUPPORTED_PROPERTIES,
)
_QUEUE_PROPERTIES: Final = (
    "LockDuration", "MaxDeliveryCount", "RequiresSession", "DeadLetteringOnMessageExpiration",
    *_TOPIC_PROPERTIES,
)  # fmt: skip


@dataclass
class ServiceBusConfig:
    """The Service Bus topics, queues, subscriptions and rules that an emulator's Config.json defines.

    They are held under the names of the exchanges and queues that implement them.
    """

    topics: list[str] = field(default_factory=list)
    queues: dict[str, Table] = field(default_factory=dict)
    """The arguments, such as `x-message-ttl`, of each queue and subscription, by queue name.

    Dead-letter queues are included, and each is listed before the queue that it belongs to.
    """
    rules: dict[str, dict[str, Table]] = field(default_factory=dict)
    """The binding arguments that implement each rule, by subscription queue name and then by rule name."""
    unsupported: list[str] = field(default_factory=list)
    """A message for each setting of the file that streamlog does not support, and therefore leaves out."""


def parse_config(document: object, *, ignore_unsupported: bool = False) -> ServiceBusConfig:
    """Convert a parsed Config.json to a `ServiceBusConfig`. Raises CommandFailed with all problems."""
    reader = _ConfigReader()
    reader.read(document)
    if reader.config.unsupported and not ignore_unsupported:
        advice = "Remove the unsupported settings, or leave them out with --ignore-unsupported."
        reader.problems += [*reader.config.unsupported, advice]
    if reader.problems:
        raise CommandFailed(refusal_text(reader.problems), EXIT_USAGE)
    return reader.config


def refusal_text(problems: list[str]) -> str:
    """Return the message that lists why a file cannot be applied."""
    lines = [printable(problem) for problem in problems[:PROBLEMS_SHOWN_MAX]]
    if omitted_count := len(problems) - len(lines):
        lines.append(f"and {omitted_count:,} more")
    return "\n  ".join(["the file cannot be applied, so nothing was changed:", *lines])


class _ConfigReader:
    """Builds a `ServiceBusConfig` from the file's JSON value, and collects all of the file's problems."""

    def __init__(self) -> None:
        self.config = ServiceBusConfig()
        self.problems = list[str]()

    def read(self, document: object) -> None:
        root_section = ConfigSection("the file", document, ["UserConfig"], self.problems)
        namespaces = root_section.section("UserConfig", ["Namespaces", "Logging"]).get(
            "Namespaces", list, []
        )
        if len(namespaces) != 1:
            root_section.add_problem(
                f"UserConfig.Namespaces must list one namespace, but lists {len(namespaces)}"
            )
            return
        namespace = ConfigSection(
            "the namespace", namespaces[0], ["Name", "Queues", "Topics"], self.problems
        )
        for name, queue in self._named_entity_sections(namespace, "queue"):
            self._read_queue(name.lower(), queue, TTL_MS_MAX)
        for name, topic in self._named_entity_sections(namespace, "topic", "Subscriptions"):
            if name.lower() in self.config.queues:
                topic.add_problem("a queue has the same name")
            self.config.topics.append(name.lower())
            ttl_ms = self._read_properties(topic, _TOPIC_PROPERTIES).duration_ms(
                _TTL_PROPERTY, TTL_MS_MAX
            )
            for subscription_name, subscription in self._named_entity_sections(
                topic, "subscription", "Rules"
            ):
                self._read_queue(
                    subscription_queue_name := entities.subscription_queue_name(
                        name, subscription_name
                    ),
                    subscription,
                    ttl_ms,
                )
                rules = {
                    rule_name: self._read_rule(rule)
                    for rule_name, rule in self._named_entity_sections(subscription, "rule")
                }
                if len(rules) > entities.RULES_MAX:
                    subscription.add_problem(f"it has more than {entities.RULES_MAX:,} rules")
                self.config.rules[subscription_queue_name] = rules or {entities.DEFAULT_RULE: {}}

    def _named_entity_sections(
        self, parent: ConfigSection, kind: str, *extra_allowed_keys: str
    ) -> Iterator[tuple[str, ConfigSection]]:
        """Yield the name and the JSON object of each entry in a list such as "Queues".

        An invalid or repeated name is recorded as a problem.
        """
        parent_suffix = "" if kind in ("queue", "topic") else f" of {parent.label}"
        seen_names = set()
        for item_number, raw_item in enumerate(parent.get(f"{kind.title()}s", list, []), 1):
            name = ConfigSection("", raw_item, ["Name"], []).get("Name", str, "")
            label = f"{kind} {name or item_number!r:.80}{parent_suffix}"
            section = ConfigSection(
                label, raw_item, ["Name", "Properties", *extra_allowed_keys], self.problems
            )
            if problem := _name_problem(kind, name):
                section.add_problem(problem)
            elif name.lower() in seen_names:
                section.add_problem("it is listed twice, and names ignore case")
            seen_names.add(name.lower())
            yield name, section

    def _read_properties(
        self, entity: ConfigSection, allowed_keys: tuple[str, ...]
    ) -> ConfigSection:
        properties = entity.section("Properties", allowed_keys)
        for key, value_type in _UNSUPPORTED_PROPERTIES.items():
            if properties.get(key, value_type):
                self.config.unsupported.append(f"{entity.label}: {key} is not supported")
        return properties

    def _read_queue(self, name: str, entity: ConfigSection, topic_ttl_ms: int) -> None:
        properties = self._read_properties(entity, _QUEUE_PROPERTIES)
        if len(name) > _PATH_CHARACTERS_MAX:
            properties.add_problem(f"its path has more than {_PATH_CHARACTERS_MAX} characters")
        if (
            lock_ms := properties.duration_ms("LockDuration", LOCK_DURATION_MS)
        ) > LOCK_DURATION_MS_MAX:
            properties.add_problem(
                f"LockDuration is {properties.get('LockDuration', str)}, and the limit is PT5M"
            )
        max_delivery_count = properties.get("MaxDeliveryCount", int, entities.MAX_DELIVERY_COUNT)
        if not 0 < max_delivery_count < 1 << 31:
            properties.add_problem(
                f"MaxDeliveryCount is {max_delivery_count}, but must be from 1 to {(1 << 31) - 1:,}"
            )
        arguments = entities.default_entity_arguments(name, max_delivery_count) | {
            "x-lock-duration": lock_ms,
            "x-requires-session": properties.get("RequiresSession", bool, False),
            "x-dead-letter-expired": properties.get(
                "DeadLetteringOnMessageExpiration", bool, False
            ),
        }
        # Azure writes "never" as thousands of years.
        if (
            ttl_ms := min(properties.duration_ms(_TTL_PROPERTY, TTL_MS_MAX), topic_ttl_ms)
        ) < TTL_MS_MAX:
            arguments["x-message-ttl"] = ttl_ms
        self.config.queues[entities.dead_letter_queue_name(name)] = {"x-lock-duration": lock_ms}
        self.config.queues[name] = arguments

    def _read_rule(self, rule: ConfigSection) -> Table:
        properties = rule.section(
            "Properties", ["FilterType", "SqlFilter", "CorrelationFilter", "Action"]
        )
        if properties.section("Action", ["SqlExpression"]).get("SqlExpression", str):
            self.config.unsupported.append(f"{rule.label}: Action is not supported")
        filters = {
            "sql": properties.section("SqlFilter", ["SqlExpression"]).get("SqlExpression", str),
            "correlation": _read_correlation_filter(properties),
        }
        filter_kinds = [name for name, rule_filter in filters.items() if rule_filter]
        filter_kind = (
            properties.get("FilterType", str, "".join(filter_kinds)).lower().removesuffix("filter")
        )
        if filter_kinds != [filter_kind]:
            rule.add_problem(
                'it needs either the FilterType "Sql" and a SqlFilter with a SqlExpression, or the'
                ' FilterType "Correlation" and a CorrelationFilter with at least one property'
            )
            return {}
        arguments: Table = {
            SQL_FILTER if filter_kind == "sql" else CORRELATION_FILTER: filters[filter_kind]
        }
        try:
            compile_binding_filter(serialize_arguments(arguments))
        except StreamlogError as error:
            rule.add_problem(error.message)
        return arguments


def _read_correlation_filter(rule: ConfigSection) -> Table:
    filter_section = rule.section(
        "CorrelationFilter", [*SYSTEM_PROPERTIES, "Subject", "Properties"]
    )
    fields = {name: filter_section.get(name, str) for name in SYSTEM_PROPERTIES}
    fields["Label"] = fields["Label"] or filter_section.get("Subject", str)
    fields["Properties"] = filter_section.get("Properties", dict)
    return {name: value for name, value in fields.items() if value}


def _name_problem(kind: str, name: str) -> str:
    allows_slashes = kind in ("queue", "topic")
    name_characters_max = _PATH_CHARACTERS_MAX if allows_slashes else entities.NAME_CHARACTERS_MAX
    if not 0 < len(name) <= name_characters_max:
        return f"it needs a Name, as text of 1 to {name_characters_max} characters"
    if kind == "rule":
        return "" if name.isprintable() else "its name has an invisible character"
    parts = name.split("/") if allows_slashes else [name]
    if not all(re.fullmatch(r"[A-Za-z0-9._~-]+", part) for part in parts):
        return (
            "its name may have only ASCII letters, digits, . _ ~ -"
            + " and inner slashes" * allows_slashes
        )
    if allows_slashes and (
        name.lower().startswith(RESERVED_PREFIXES) or entities.SUBSCRIPTIONS_INFIX in name.lower()
    ):
        prefixes = ", ".join(RESERVED_PREFIXES)
        return f"its name cannot contain {entities.SUBSCRIPTIONS_INFIX} or begin with {prefixes}"
    return ""
