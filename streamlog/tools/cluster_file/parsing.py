"""Converts the text of a cluster file into a layout, with the same checks that the nodes make."""

from __future__ import annotations

import base64
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from streamlog.client import Binding, HeaderCondition
from streamlog.client.queues.bindings import to_message
from streamlog.cluster.metadata.checks import (
    PARTITIONS_PER_TOPIC_MAX,
    REPLICATION_FACTOR_MAX,
    check_topic_name,
)
from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import (
    ANY,
    OPERATIONS,
    Acl,
    Operation,
    Quota,
    ResourceType,
    principal_of,
)
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.record_filter import check_filter
from streamlog.model.settings.quantity import parse_quantity
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import BooleanSetting, IntegerSetting, Setting, unknown_key
from streamlog.model.settings.topic import TopicConfig
from streamlog.queues.core.definition import DEAD_LETTER_TOPIC, check_queue_name, checked
from streamlog.tools.cluster_file.layout import (
    DECLARABLE,
    MANAGERS,
    SECTIONS,
    Layout,
    Queue,
    Topic,
)
from streamlog.tools.cluster_file.yaml_values import MISSING, InvalidFile, Value, read_yaml
from streamlog.v1.queue_service_pb2 import QueueDefinition

CONDITION_LISTS: Final = ("all_of", "any_of", "none_of")
_RESOURCES: Final = {each.name.lower(): each for each in ResourceType}
_KAFKAS_UNLIMITED: Final = str(2**63 - 1)


def parse_layout(text: str) -> Layout:
    """Return the layout that a file describes. Raises InvalidFile for its first mistake."""
    fields = read_yaml(text).fields(*SECTIONS)
    # A heading alone may be the end of a truncated file, so it must not mean "delete them all".
    layout = Layout([name for name, value in fields.items() if not value.is_null])
    if not layout.sections:
        raise InvalidFile(1, f"the file defines nothing; its sections are {', '.join(SECTIONS)}")
    for name, value in fields.get("topics", MISSING).mapping().items():
        with _at(value):
            layout.topics[name] = _topic(name, value)
    for name, value in fields.get("queues", MISSING).mapping().items():
        with _at(value):
            layout.queues[name] = _queue(name, value)
    for value in fields.get("acls", MISSING).elements():
        for acl in _acls(value):
            layout.access[acl] = value.line
    for name, value in fields.get("quotas", MISSING).mapping().items():
        with _at(value):
            layout.access[_quota(name, value)] = value.line
    return layout


@contextmanager
def _at(value: Value) -> Iterator[None]:
    """Turn a validation error in the block into an InvalidFile with the value's line number."""
    try:
        yield
    except StreamlogError as error:
        raise InvalidFile(value.line, error.message) from None
    except ValueError as error:
        raise InvalidFile(value.line, str(error)) from None


def _topic(name: str, value: Value) -> Topic:
    check_topic_name(name)
    check_not_internal(name)
    _check_not_managed(name)
    fields = value.fields("partitions", "replication_factor", "settings")
    settings = _settings(fields.get("settings", MISSING), DECLARABLE, "a topic")
    return Topic(
        _number(fields.get("partitions"), 1, PARTITIONS_PER_TOPIC_MAX),
        _number(fields.get("replication_factor"), 1, REPLICATION_FACTOR_MAX),
        TopicConfig.from_overrides(settings).overrides(),
        value.line,
    )


def _queue(name: str, value: Value) -> Queue:
    check_queue_name(name)
    _check_not_managed(name)
    fields = value.fields("bindings", "settings", "labels", "from_end")
    bindings: tuple[Binding, ...] = (Binding(name),)
    if "bindings" in fields:
        bindings = tuple(map(_binding, fields["bindings"].elements()))
    settings = _settings(fields.get("settings", MISSING), QUEUE_SETTINGS, "a queue")
    settings.setdefault(DEAD_LETTER_TOPIC, f"{name}.dlq")
    labels = {key: each.text() for key, each in fields.get("labels", MISSING).mapping().items()}
    stored = checked(
        QueueDefinition(bindings=map(to_message, bindings), settings=settings, labels=labels)
    )
    return Queue(bindings, dict(stored.settings), labels, _flag(fields.get("from_end")), value.line)


def _check_not_managed(name: str) -> None:
    for prefix, manager in MANAGERS.items():
        if name.startswith(prefix):
            raise ValueError(f"{name!r} begins with {prefix!r}, so {manager} manages it")


def _binding(value: Value) -> Binding:
    if isinstance(value.content, str):
        return Binding(value.text())
    fields = value.fields("key", *CONDITION_LISTS, required=["topic"])
    lists = {
        name: [_condition(each) for each in fields.get(name, MISSING).elements()]
        for name in CONDITION_LISTS
    }
    key = fields["key"].text() if "key" in fields else ""
    binding = Binding(fields["topic"].text(), key=key, **lists)
    with _at(value):
        check_filter(to_message(binding).filter)
    return binding


def _condition(value: Value) -> HeaderCondition:
    fields = value.fields("equals", "prefix", "least", "most", required=["header"])
    tests: dict[str, Any] = {
        name: _bound(each) if name in {"least", "most"} else _bytes(each)
        for name, each in fields.items()
        if name != "header"
    }
    with _at(value):
        return HeaderCondition(fields["header"].text(), **tests)


def _bound(value: Value) -> float:
    try:
        return float(value.number_text())
    except ValueError:
        raise value.refusal("a number, such as 1000 or 2.5") from None


def _bytes(value: Value) -> bytes:
    if not isinstance(value.content, dict):
        return value.text().encode()
    encoded = value.fields(required=["base64"])["base64"]
    try:
        return base64.b64decode(encoded.text(), validate=True)
    except ValueError:
        raise encoded.refusal("bytes in base64") from None


def _acls(value: Value) -> Iterator[Acl]:
    fields = value.fields("allow", "deny", *_RESOURCES, "prefix", required=["principal"])
    verb, resource = _one_of(value, "allow", "deny"), _one_of(value, *_RESOURCES)
    kind, principal = _RESOURCES[resource], principal_of(fields["principal"].text())
    if kind is ResourceType.CLUSTER and not _flag(fields[resource]):
        raise fields[resource].refusal("true, or name another resource")
    name = ANY if kind is ResourceType.CLUSTER else fields[resource].text()
    operations = {each.name.lower(): each for each in (*OPERATIONS[kind], Operation.ALL)}
    allowed = f"operations of {kind.with_article}, in a list: [{', '.join(operations)}]"
    if not (words := fields[verb].elements()):
        raise fields[verb].refusal(f"one or more {allowed}")
    for word in words:
        if (operation := operations.get(word.text().lower().replace("-", "_"))) is None:
            raise word.refusal(allowed)
        acl = Acl(principal, operation, kind, name, _flag(fields.get("prefix")), verb == "deny")
        with _at(value):
            check_entry(acl)
        yield acl


def _one_of(value: Value, *names: str) -> str:
    given = [name for name in names if name in value.mapping()]
    if len(given) != 1:
        has = " and ".join(given) or "none"
        raise InvalidFile(value.line, f"an ACL needs one of {', '.join(names)}, but has {has}")
    return given[0]


def _quota(user: str, value: Value) -> Quota:
    check_entry(Quota(user))
    rates = {}
    for name, each in value.fields(*Quota(user).rates).items():
        if each.text() != "unlimited":
            rates[name] = _number(each, 0, 2**63 - 1, "bytes/s" if "bytes" in name else "")
    return Quota(user, **rates)


def _settings(value: Value, known: Mapping[str, Setting[Any]], of_what: str) -> dict[str, str]:
    settings = {}
    for key, each in value.mapping().items():
        with _at(each):
            if (setting := known.get(key)) is None:
                raise unknown_key(key, known, of_what)
            text = each.number_text() if isinstance(setting, IntegerSetting) else each.text()
            if text == _KAFKAS_UNLIMITED and getattr(setting, "unlimited", None) is not None:
                text = "unlimited"
            settings[key] = setting.format(setting.parse(text))
    return settings


def _number(value: Value | None, least: int, most: int, unit: str = "") -> int:
    if value is None:
        return 0
    number = parse_quantity(value.number_text(), unit)
    if number is None or not least <= number <= most:
        whole = f"a whole number from {least} to {most}"
        raise value.refusal("a size, such as 500KB or 10MiB" if unit else whole)
    return number


def _flag(value: Value | None) -> bool:
    if value is None:
        return False
    with _at(value):
        return BooleanSetting(False, key=value.name).parse(value.text())
