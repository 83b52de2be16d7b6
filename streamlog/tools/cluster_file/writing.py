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
from streamlog.client.queues.admin import DEAD_LETTER_TOPIC_SETTING
from streamlog.model.access.entries import Acl, Operation, Quota, ResourceType
from streamlog.model.settings.quantity import format_quantity
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import Setting, format_for_display
from streamlog.model.settings.topic import TOPIC_SETTINGS
from streamlog.model.text import printable
from streamlog.tools.cluster_file.layout import (
    MANAGED_PREFIXES,
    SECTIONS,
    ClusterLayout,
    QueueLayout,
    TopicLayout,
    redacted_label,
)
from streamlog.tools.cluster_file.parsing import CONDITION_LISTS


class _Dumper(yaml.SafeDumper):
    """A YAML dumper that writes tuples on one line, and quotes text that is not printable ASCII.

    The quotes ensure that such text is read back exactly.
    """

    def represent_data(self, data: Any) -> Any:
        if isinstance(data, tuple):
            return self.represent_sequence("tag:yaml.org,2002:seq", data, flow_style=True)
        if isinstance(data, str) and re.search("[^ -~]", data):
            return self.represent_scalar("tag:yaml.org,2002:str", data, style='"')
        return super().represent_data(data)


def yaml_text(layout: ClusterLayout) -> str:
    """Return the layout as YAML, with units for times and sizes."""
    document = _layout_document(layout, units=True)
    text = yaml.dump(document, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=inf)
    return printable(text, kept="\n")  # Whatever it escapes is inside double quotes.


def json_text(layout: ClusterLayout) -> str:
    """Return the layout as JSON, with plain numbers."""
    return json.dumps(_layout_document(layout, units=False), indent=2) + "\n"


def _layout_document(layout: ClusterLayout, *, units: bool) -> dict[str, Any]:
    def own(layouts_by_name: Mapping[str, Any]) -> list[tuple[str, Any]]:
        return sorted(
            name_and_layout
            for name_and_layout in layouts_by_name.items()
            if not name_and_layout[0].startswith(MANAGED_PREFIXES)
        )

    access_entries = sorted(layout.access, key=lambda entry: entry.key)
    sections = {
        "topics": {name: _topic_fields(topic, units=units) for name, topic in own(layout.topics)},
        "queues": {name: _queue_fields(queue, units=units) for name, queue in own(layout.queues)},
        "acls": _acl_entries([entry for entry in access_entries if isinstance(entry, Acl)]),
        "quotas": {
            entry.user: _quota_fields(entry, units=units)
            for entry in access_entries
            if isinstance(entry, Quota)
        },
    }
    return {name: sections[name] for name in SECTIONS if name in layout.sections}


def _topic_fields(topic: TopicLayout, *, units: bool) -> dict[str, Any]:
    """Return a topic's entry in the file."""
    return _non_empty_fields(
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        settings=_setting_fields(topic.settings, TOPIC_SETTINGS, units=units),
    )


def _queue_fields(queue: QueueLayout, *, units: bool) -> dict[str, Any]:
    """Return a queue's entry in the file, without the passwords in its labels."""
    settings = {
        DEAD_LETTER_TOPIC_SETTING: "",
        **queue.settings,
    }  # Leaving it out would mean NAME.dlq.
    return _non_empty_fields(
        bindings=[binding_fields(binding) for binding in queue.bindings],
        settings=_setting_fields(settings, QUEUE_SETTINGS, units=units),
        labels=dict(redacted_label(*label) for label in sorted(queue.labels.items())),
    )


def binding_fields(binding: Binding) -> str | dict[str, Any]:
    """Return a binding's entry in the file, which is its topic's name if it has no filter."""
    conditions_by_list_name = {
        name: list(map(_condition_fields, getattr(binding, name))) for name in CONDITION_LISTS
    }
    filters = _non_empty_fields(key=binding.key, **conditions_by_list_name)
    return {"topic": binding.topic, **filters} if filters else binding.topic


def _quota_fields(quota: Quota, *, units: bool) -> dict[str, Any]:
    """Return a quota's entry in the file."""
    return {
        name: format_quantity(rate, "bytes") if units and "bytes" in name else rate
        for name, rate in _non_empty_fields(**quota.rates).items()
    }


def _setting_fields(
    settings: Mapping[str, str], definitions: Mapping[str, Setting[Any]], *, units: bool
) -> dict[str, Any]:
    """Convert settings from their stored strings to numbers, booleans and text for a cluster file."""
    fields = {}
    for key, text in sorted(settings.items()):
        display_text = format_for_display(definitions, key, text) if units else text
        fields[key] = definitions[key].parse(text) if display_text == text else display_text
    return fields


def _condition_fields(condition: HeaderCondition) -> dict[str, Any]:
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
    """Return the ACLs as entries of a cluster file, merging those that differ only in operation."""
    operations_by_acl: dict[Acl, list[str]] = {}
    for acl in acls:
        merged_acl = replace(acl, operation=Operation.ALL)
        operations_by_acl.setdefault(merged_acl, []).append(acl.operation.name.lower())
    return [
        {
            "principal": acl.principal,
            "deny" if acl.deny else "allow": tuple(operations_by_acl[acl]),
            acl.resource_type.name.lower(): acl.resource_type is ResourceType.CLUSTER or acl.name,
            **_non_empty_fields(prefix=acl.prefixed),
        }
        for acl in sorted(operations_by_acl, key=lambda acl: (acl.principal, acl.key))
    ]


def _non_empty_fields(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value}
