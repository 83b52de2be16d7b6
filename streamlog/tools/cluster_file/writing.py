"""Converts a layout into the text of a cluster file.

Invariant: applying the text to the cluster that it came from changes nothing.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from dataclasses import replace
from math import inf, isfinite
from typing import Any

import yaml

from streamlog.client import Binding, HeaderCondition
from streamlog.client.queues.admin import DEAD_LETTER_TOPIC
from streamlog.model.access.entries import Acl, Operation, Quota, ResourceType
from streamlog.model.settings.quantity import quantity_text
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import Setting, readable
from streamlog.model.settings.topic import TOPIC_SETTINGS
from streamlog.model.text import printable
from streamlog.tools.cluster_file.layout import (
    MANAGED_PREFIXES,
    SECTIONS,
    Layout,
    Queue,
    Topic,
    redacted_label,
)
from streamlog.tools.cluster_file.parsing import CONDITION_LISTS


class _Dumper(yaml.SafeDumper):
    """Writes a tuple on one line, and quotes unusual text so that it is read back exactly."""

    def represent_data(self, data: Any) -> Any:
        if isinstance(data, tuple):
            return self.represent_sequence("tag:yaml.org,2002:seq", data, flow_style=True)
        if isinstance(data, str) and re.search("[^ -~]", data):
            return self.represent_scalar("tag:yaml.org,2002:str", data, style='"')
        return super().represent_data(data)


def yaml_text(layout: Layout) -> str:
    """Return the layout as YAML, with units for times and sizes."""
    document = _document(layout, units=True)
    text = yaml.dump(document, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=inf)
    return printable(text, kept="\n")  # Whatever it escapes is inside double quotes.


def json_text(layout: Layout) -> str:
    """Return the layout as JSON, with plain numbers."""
    return json.dumps(_document(layout, units=False), indent=2) + "\n"


def _document(layout: Layout, *, units: bool) -> dict[str, Any]:
    def own(named: Mapping[str, Any]) -> list[tuple[str, Any]]:
        return sorted(each for each in named.items() if not each[0].startswith(MANAGED_PREFIXES))

    access = sorted(layout.access, key=lambda each: each.key)
    sections = {
        "topics": {name: _topic_fields(each, units=units) for name, each in own(layout.topics)},
        "queues": {name: _queue_fields(each, units=units) for name, each in own(layout.queues)},
        "acls": _acl_entries([each for each in access if isinstance(each, Acl)]),
        "quotas": {
            each.user: _quota_fields(each, units=units)
            for each in access
            if isinstance(each, Quota)
        },
    }
    return {name: sections[name] for name in SECTIONS if name in layout.sections}


def _topic_fields(topic: Topic, *, units: bool) -> dict[str, Any]:
    """Return a topic's entry in the file."""
    return _given(
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        settings=_setting_fields(topic.settings, TOPIC_SETTINGS, units=units),
    )


def _queue_fields(queue: Queue, *, units: bool) -> dict[str, Any]:
    """Return a queue's entry in the file, without the passwords in its labels."""
    settings = {DEAD_LETTER_TOPIC: "", **queue.settings}  # Leaving it out would mean NAME.dlq.
    return _given(
        bindings=[binding_fields(each) for each in queue.bindings],
        settings=_setting_fields(settings, QUEUE_SETTINGS, units=units),
        labels=dict(redacted_label(*each) for each in sorted(queue.labels.items())),
    )


def binding_fields(binding: Binding) -> str | dict[str, Any]:
    """Return a binding's entry in the file, which is its topic's name if it has no filter."""
    lists = {name: list(map(_condition, getattr(binding, name))) for name in CONDITION_LISTS}
    filters = _given(key=binding.key, **lists)
    return {"topic": binding.topic, **filters} if filters else binding.topic


def _quota_fields(quota: Quota, *, units: bool) -> dict[str, Any]:
    """Return a quota's entry in the file."""
    return {
        name: quantity_text(rate, "bytes") if units and "bytes" in name else rate
        for name, rate in _given(**quota.rates).items()
    }


def _setting_fields(
    settings: Mapping[str, str], known: Mapping[str, Setting[Any]], *, units: bool
) -> dict[str, Any]:
    """Return stored settings as numbers, booleans and text."""
    fields = {}
    for key, text in sorted(settings.items()):
        shown = readable(known, key, text) if units else text
        fields[key] = known[key].parse(text) if shown == text else shown
    return fields


def _condition(condition: HeaderCondition) -> dict[str, Any]:
    fields: dict[str, Any] = {"header": condition.name}
    for name in ("equals", "prefix"):
        if (data := getattr(condition, name)) is not None:
            try:
                fields[name] = data.decode()
            except UnicodeDecodeError:
                fields[name] = {"base64": base64.b64encode(data).decode()}
    for name in ("least", "most"):
        if (bound := getattr(condition, name)) is not None:
            fields[name] = bound if isfinite(bound) else str(bound)
    return fields


def _acl_entries(acls: list[Acl]) -> list[dict[str, Any]]:
    """Return one entry for all operations that a principal is allowed or denied on a resource."""
    operations: dict[Acl, list[str]] = {}
    for acl in acls:
        shared = replace(acl, operation=Operation.ALL)
        operations.setdefault(shared, []).append(acl.operation.name.lower())
    return [
        {
            "principal": acl.principal,
            "deny" if acl.deny else "allow": tuple(operations[acl]),
            acl.resource_type.name.lower(): acl.resource_type is ResourceType.CLUSTER or acl.name,
            **_given(prefix=acl.prefixed),
        }
        for acl in sorted(operations, key=lambda each: (each.principal, each.key))
    ]


def _given(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value}
