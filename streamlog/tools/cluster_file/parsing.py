"""Converts the text of a cluster file into a layout, with the same checks that the nodes make."""

from __future__ import annotations

import base64
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from streamlog.client import Binding, HeaderCondition
from streamlog.client.queues.bindings import binding_to_proto
from streamlog.cluster.metadata.checks import (
    PARTITIONS_PER_TOPIC_MAX,
    REPLICATION_FACTOR_MAX,
    check_topic_name,
)
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import (
    ANY,
    OPERATIONS_BY_RESOURCE_TYPE,
    Acl,
    Operation,
    Quota,
    ResourceType,
    normalize_principal,
)
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.record_filter import check_filter
from streamlog.model.settings.quantity import parse_quantity
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import (
    BooleanSetting,
    IntegerSetting,
    Setting,
    unknown_key_error,
)
from streamlog.model.settings.topic import TopicConfig
from streamlog.queues.core.definition import (
    DEAD_LETTER_TOPIC,
    check_queue_name,
    validated_definition,
)
from streamlog.tools.cluster_file.layout import (
    DECLARABLE_TOPIC_SETTINGS,
    MANAGERS_BY_PREFIX,
    SECTIONS,
    ClusterLayout,
    QueueLayout,
    TopicLayout,
)
from streamlog.tools.cluster_file.yaml_values import (
    MISSING,
    InvalidClusterFile,
    YamlValue,
    read_yaml,
)
from streamlog.v1.queue_service_pb2 import QueueDefinition

CONDITION_LISTS: Final = ("all_of", "any_of", "none_of")
_RESOURCE_TYPES_BY_FIELD_NAME: Final = {each.name.lower(): each for each in ResourceType}
_KAFKA_UNLIMITED_VALUE_TEXT: Final = str(2**63 - 1)


def parse_layout(text: str) -> ClusterLayout:
    """Parse a cluster file into the topics, queues, ACLs and quotas that it describes.

    Raises InvalidClusterFile for the file's first mistake.
    """
    fields = read_yaml(text).fields(*SECTIONS)
    # A heading alone may be the end of a truncated file, so it must not mean "delete them all".
    layout = ClusterLayout([name for name, value in fields.items() if not value.is_null])
    if not layout.sections:
        raise InvalidClusterFile(
            1, f"the file defines nothing; its sections are {', '.join(SECTIONS)}"
        )
    for name, value in fields.get("topics", MISSING).mapping().items():
        with _errors_at_line_of(value):
            layout.topics[name] = _parse_topic(name, value)
    for name, value in fields.get("queues", MISSING).mapping().items():
        with _errors_at_line_of(value):
            layout.queues[name] = _parse_queue(name, value)
    for value in fields.get("acls", MISSING).elements():
        for acl in _parse_acls(value):
            layout.access[acl] = value.line
    for name, value in fields.get("quotas", MISSING).mapping().items():
        with _errors_at_line_of(value):
            layout.access[_parse_quota(name, value)] = value.line
    return layout


@contextmanager
def _errors_at_line_of(value: YamlValue) -> Iterator[None]:
    """Turn a validation error in the block into an InvalidClusterFile with the value's line number."""
    try:
        yield
    except StreamlogError as error:
        raise InvalidClusterFile(value.line, error.message) from None
    except ValueError as error:
        raise InvalidClusterFile(value.line, str(error)) from None


def _parse_topic(name: str, value: YamlValue) -> TopicLayout:
    check_topic_name(name)
    check_not_internal(name)
    _refuse_reserved_name(name)
    fields = value.fields("partitions", "replication_factor", "settings")
    settings = _parse_settings(
        fields.get("settings", MISSING), DECLARABLE_TOPIC_SETTINGS, "a topic"
    )
    return TopicLayout(
        _parse_number(fields.get("partitions"), 1, PARTITIONS_PER_TOPIC_MAX),
        _parse_number(fields.get("replication_factor"), 1, REPLICATION_FACTOR_MAX),
        TopicConfig.from_overrides(settings).overrides(),
        value.line,
    )


def _parse_queue(name: str, value: YamlValue) -> QueueLayout:
    check_queue_name(name)
    _refuse_reserved_name(name)
    fields = value.fields("bindings", "settings", "labels", "from_end")
    bindings: tuple[Binding, ...] = (Binding(name),)
    if "bindings" in fields:
        bindings = tuple(map(_parse_binding, fields["bindings"].elements()))
    settings = _parse_settings(fields.get("settings", MISSING), QUEUE_SETTINGS, "a queue")
    settings.setdefault(DEAD_LETTER_TOPIC, f"{name}.dlq")
    labels = {
        key: label_value.text()
        for key, label_value in fields.get("labels", MISSING).mapping().items()
    }
    definition = validated_definition(
        QueueDefinition(bindings=map(binding_to_proto, bindings), settings=settings, labels=labels)
    )
    return QueueLayout(
        bindings, dict(definition.settings), labels, _parse_flag(fields.get("from_end")), value.line
    )


def _refuse_reserved_name(name: str) -> None:
    for prefix, manager in MANAGERS_BY_PREFIX.items():
        if name.startswith(prefix):
            raise ValueError(f"{name!r} begins with {prefix!r}, so {manager} manages it")


def _parse_binding(value: YamlValue) -> Binding:
    if isinstance(value.content, str):
        return Binding(value.text())
    fields = value.fields("key", *CONDITION_LISTS, required=["topic"])
    condition_lists = {
        name: [_parse_header_condition(element) for element in fields.get(name, MISSING).elements()]
        for name in CONDITION_LISTS
    }
    key = fields["key"].text() if "key" in fields else ""
    binding = Binding(fields["topic"].text(), key=key, **condition_lists)
    with _errors_at_line_of(value):
        check_filter(binding_to_proto(binding).filter)
    return binding


def _parse_header_condition(value: YamlValue) -> HeaderCondition:
    fields = value.fields("equals", "prefix", "least", "most", required=["header"])
    comparisons: dict[str, Any] = {
        name: _parse_numeric_bound(field_value)
        if name in {"least", "most"}
        else _parse_bytes(field_value)
        for name, field_value in fields.items()
        if name != "header"
    }
    with _errors_at_line_of(value):
        return HeaderCondition(fields["header"].text(), **comparisons)


def _parse_numeric_bound(value: YamlValue) -> float:
    try:
        return float(value.number_text())
    except ValueError:
        raise value.refusal("a number, such as 1000 or 2.5") from None


def _parse_bytes(value: YamlValue) -> bytes:
    if not isinstance(value.content, dict):
        return value.text().encode()
    base64_value = value.fields(required=["base64"])["base64"]
    try:
        return base64.b64decode(base64_value.text(), validate=True)
    except ValueError:
        raise base64_value.refusal("bytes in base64") from None


def _parse_acls(value: YamlValue) -> Iterator[Acl]:
    fields = value.fields(
        "allow", "deny", *_RESOURCE_TYPES_BY_FIELD_NAME, "prefix", required=["principal"]
    )
    effect = _require_exactly_one_field(value, "allow", "deny")
    resource = _require_exactly_one_field(value, *_RESOURCE_TYPES_BY_FIELD_NAME)
    resource_type = _RESOURCE_TYPES_BY_FIELD_NAME[resource]
    principal = normalize_principal(fields["principal"].text())
    if resource_type is ResourceType.CLUSTER and not _parse_flag(fields[resource]):
        raise fields[resource].refusal("true, or name another resource")
    name = ANY if resource_type is ResourceType.CLUSTER else fields[resource].text()
    operations = {
        operation.name.lower(): operation
        for operation in (*OPERATIONS_BY_RESOURCE_TYPE[resource_type], Operation.ALL)
    }
    allowed_description = (
        f"operations of {resource_type.with_article}, in a list: [{', '.join(operations)}]"
    )
    if not (operation_values := fields[effect].elements()):
        raise fields[effect].refusal(f"one or more {allowed_description}")
    for operation_value in operation_values:
        if (operation := operations.get(operation_value.text().lower().replace("-", "_"))) is None:
            raise operation_value.refusal(allowed_description)
        acl = Acl(
            principal,
            operation,
            resource_type,
            name,
            _parse_flag(fields.get("prefix")),
            effect == "deny",
        )
        with _errors_at_line_of(value):
            check_entry(acl)
        yield acl


def _require_exactly_one_field(value: YamlValue, *names: str) -> str:
    present_names = [name for name in names if name in value.mapping()]
    if len(present_names) != 1:
        present_names_text = " and ".join(present_names) or "none"
        raise InvalidClusterFile(
            value.line, f"an ACL needs one of {', '.join(names)}, but has {present_names_text}"
        )
    return present_names[0]


def _parse_quota(user: str, value: YamlValue) -> Quota:
    check_entry(Quota(user))
    rates = {}
    for name, rate_value in value.fields(*Quota(user).rates).items():
        if rate_value.text() != "unlimited":
            rates[name] = _parse_number(
                rate_value, 0, 2**63 - 1, "bytes/s" if "bytes" in name else ""
            )
    return Quota(user, **rates)


def _parse_settings(
    value: YamlValue, definitions: Mapping[str, Setting[Any]], owner_description: str
) -> dict[str, str]:
    settings = {}
    for key, setting_value in value.mapping().items():
        with _errors_at_line_of(setting_value):
            if (setting := definitions.get(key)) is None:
                raise unknown_key_error(key, definitions, owner_description)
            text = (
                setting_value.number_text()
                if isinstance(setting, IntegerSetting)
                else setting_value.text()
            )
            if (
                text == _KAFKA_UNLIMITED_VALUE_TEXT
                and getattr(setting, "unlimited", None) is not None
            ):
                text = "unlimited"
            settings[key] = setting.format(setting.parse(text))
    return settings


def _parse_number(value: YamlValue | None, minimum: int, maximum: int, unit: str = "") -> int:
    if value is None:
        return 0
    number = parse_quantity(value.number_text(), unit)
    if number is None or not minimum <= number <= maximum:
        range_description = f"a whole number from {minimum} to {maximum}"
        raise value.refusal("a size, such as 500KB or 10MiB" if unit else range_description)
    return number


def _parse_flag(value: YamlValue | None) -> bool:
    if value is None:
        return False
    with _errors_at_line_of(value):
        return BooleanSetting(False, key=value.name).parse(value.text())
