"""Translates topic settings between Kafka's names and values and the native ones.

Each of Kafka's settings is of one of three kinds:
- It has a native counterpart, and is translated.
- It tunes a mechanism that does not exist here, and has no effect.
- It asks for behaviour that a topic cannot have, such as unclean elections, and is refused.

A topic also stores each accepted value as the Kafka client gave it, under the key `kafka.NAME`.
DescribeConfigs reports that value, so tools that compare a topic with what they have set find no
drift (ADR 45).

The settings of compaction and of tiered storage are a special case, because earlier releases
accepted them without effect. They are sent to the metadata leader only under their `kafka.NAME`
keys, which a leader of any release accepts. The leader then derives the native settings with
`overrides_from_kafka_prefixed`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.setting import (
    BooleanSetting,
    ChoiceSetting,
    IntegerSetting,
    Setting,
    invalid_value_error,
    unknown_key_error,
)
from streamlog.model.settings.topic import (
    CLEANUP_POLICY,
    KEY_VALIDATION,
    MAX_COMPACTION_LAG,
    MIN_COMPACTION_LAG,
    PURPOSE,
    REMOTE_STORAGE,
    RESTORE_SETTINGS,
    TOPIC_SETTINGS,
    UNLIMITED,
    VALUE_VALIDATION,
    TopicConfig,
)

DECLARED_KEY_PREFIX: Final = "kafka."
"""The prefix of the keys under which a topic stores its settings as a Kafka client declared them."""
_TEXT_CHARACTERS_MAX: Final = 4_096
_INT_MAX: Final = 2**31 - 1
_LONG_MAX: Final = 2**63 - 1


@dataclass(frozen=True, slots=True)
class _PatternSetting(Setting[str]):
    """A text setting that is only checked against a regular expression."""

    pattern: str
    description: str

    @property
    def allowed_values(self) -> str:
        return f"{self.description}, in at most {_TEXT_CHARACTERS_MAX} characters"

    def check(self, value: object) -> str:
        text = str(value)
        if len(text) > _TEXT_CHARACTERS_MAX or not re.fullmatch(self.pattern, text, re.ASCII):
            raise invalid_value_error(self.key, value, self.allowed_values)
        return text


_KAFKA_NAME_BY_KEY: Final = {
    "max.batch.bytes": "max.message.bytes",
    "compression.level": "compression.zstd.level",
}
_NATIVE_ONLY_SETTING_KEYS: Final = (
    "deduplication.window.ms",
    "merge.batches",
    KEY_VALIDATION,
    VALUE_VALIDATION,
    *RESTORE_SETTINGS,
    PURPOSE,
)
"""The settings that are hidden from Kafka's clients. Kafka has nothing like them, so tools that
copy settings to Kafka would fail on these keys.
"""
CLEANER_SETTINGS: Final[Mapping[str, Setting[Any]]] = {
    "delete.retention.ms": IntegerSetting(86_400_000, 0, _LONG_MAX),
    MAX_COMPACTION_LAG: IntegerSetting(_LONG_MAX, 1, _LONG_MAX),
    "min.cleanable.dirty.ratio": _PatternSetting(
        "0.5", r"0\.?|0?\.\d+|1(\.0*)?|\d(\.\d+)?[eE]-0*[1-9]\d?", "a number from 0 to 1"
    ),
    MIN_COMPACTION_LAG: IntegerSetting(0, 0, _LONG_MAX),
}
"""The settings that tune compaction, with Kafka's ranges. Their native keys equal Kafka's names."""
TIER_SETTINGS: Final[Mapping[str, Setting[Any]]] = {
    "local.retention.bytes": IntegerSetting(-2, -2, _LONG_MAX),
    "local.retention.ms": IntegerSetting(-2, -2, _LONG_MAX),
    REMOTE_STORAGE: BooleanSetting(False),
}
"""The settings of tiered storage, with Kafka's ranges. Their native keys equal Kafka's names."""
DERIVED_SETTINGS: Final = {**CLEANER_SETTINGS, **TIER_SETTINGS}
"""The Kafka topic settings for compaction and tiered storage, by name.

They are sent to the metadata leader only as `kafka.NAME` overrides, from which that leader derives
the native values.
"""
NATIVE_KEY_BY_KAFKA_NAME: Final = {
    _KAFKA_NAME_BY_KEY.get(key, key): key
    for key in TOPIC_SETTINGS
    if key not in _NATIVE_ONLY_SETTING_KEYS and key not in DERIVED_SETTINGS
}
"""The native key of each Kafka setting that is translated directly, by Kafka's name."""
_KAFKA_VALUE_BY_NATIVE: Final = {
    "create": "CreateTime",
    "append": "LogAppendTime",
    "none": "uncompressed",
}
_PASS_THROUGH_CODECS: Final = ("gzip", "snappy", "lz4")
"""The values of compression.type with which batches are stored as they were sent.

Recoding them to zstd would lock out clients that lack it.
"""
_CLAMPED_SETTINGS: Final = {
    "compression.zstd.level": IntegerSetting(3, -131_072, 22),
    "segment.bytes": IntegerSetting(1 << 30, 14, _INT_MAX),
    "segment.ms": IntegerSetting(1, 1, _LONG_MAX),
}
"""The settings that accept Kafka's wider range, and are then clamped to the native range.

They only tune the storage, so the nearest native value will do.
"""

_MIN_IN_SYNC_REPLICAS_SETTING: Final = "min.insync.replicas"
_TIMESTAMP_DIFFERENCE_SETTING: Final = "message.timestamp.difference.max.ms"
_TIMESTAMP_DIFFERENCE_KEYS: Final = (
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
)
"""The two settings that replace Kafka 3.x's message.timestamp.difference.max.ms, and override it."""
_THROTTLED_REPLICAS_SETTING: Final = _PatternSetting(
    "", r"(\*|\d+:\d+( *, *\d+:\d+)*)?", "* or PARTITION:NODE pairs"
)
_SETTINGS_WITHOUT_EFFECT: Final[Mapping[str, Setting[Any]]] = {
    "compression.gzip.level": IntegerSetting(-1, -1, 9),
    "compression.lz4.level": IntegerSetting(9, 1, 17),
    "file.delete.delay.ms": IntegerSetting(60_000, 0, _LONG_MAX),
    "flush.messages": IntegerSetting(1, 0, _LONG_MAX),
    "flush.ms": IntegerSetting(0, 0, _LONG_MAX),
    "follower.replication.throttled.replicas": _THROTTLED_REPLICAS_SETTING,
    "index.interval.bytes": IntegerSetting(4_096, 0, _INT_MAX),
    "leader.replication.throttled.replicas": _THROTTLED_REPLICAS_SETTING,
    "message.downconversion.enable": BooleanSetting(True),
    "message.format.version": _PatternSetting("3.0-IV1", r"\d[-.\w]{2,30}", "a Kafka version"),
    _MIN_IN_SYNC_REPLICAS_SETTING: IntegerSetting(1, 1, _INT_MAX),
    "preallocate": BooleanSetting(False),
    "remote.log.copy.disable": BooleanSetting(False),
    "remote.log.delete.on.disable": BooleanSetting(False),
    "segment.index.bytes": IntegerSetting(10_485_760, 4, _INT_MAX),
    "segment.jitter.ms": IntegerSetting(0, 0, _LONG_MAX),
    "unclean.leader.election.enable": BooleanSetting(False),
}
"""The settings that are accepted but have no effect, with their reported defaults and Kafka's
ranges.
"""
_REFUSED_IF_TRUE: Final = {
    "unclean.leader.election.enable": (
        "it is not supported, because a replica that lacks acknowledged records is never elected"
    ),
}
_ALWAYS_SATISFIED: Final = (_MIN_IN_SYNC_REPLICAS_SETTING, "flush.messages", "flush.ms")
"""The settings whose every accepted value is satisfied, because a majority fsyncs each write."""
_REMOVED_IN_KAFKA_4: Final = ("message.downconversion.enable", "message.format.version")
"""The Kafka topic settings that Kafka 4 has removed.

They are reported only if a client has set them, because a tool could not copy them to Kafka 4.
"""
KAFKA_SETTING_NAMES: Final = (
    *NATIVE_KEY_BY_KAFKA_NAME,
    *DERIVED_SETTINGS,
    *_SETTINGS_WITHOUT_EFFECT,
    _TIMESTAMP_DIFFERENCE_SETTING,
)


def native_keys_for_kafka_setting(name: str) -> tuple[str, ...]:
    """Return the keys of streamlog's own topic settings that a Kafka topic setting maps to.

    Raises StreamlogError(INVALID_CONFIG) if the name is unknown.
    """
    if name not in KAFKA_SETTING_NAMES:
        raise unknown_key_error(name, KAFKA_SETTING_NAMES, "a topic")
    if name == _TIMESTAMP_DIFFERENCE_SETTING:
        return _TIMESTAMP_DIFFERENCE_KEYS
    return (NATIVE_KEY_BY_KAFKA_NAME[name],) if name in NATIVE_KEY_BY_KAFKA_NAME else ()


def overrides_from_kafka_settings(
    values: Mapping[str, str | None], replication_factor: int
) -> dict[str, str]:
    """Convert Kafka topic settings to overrides of streamlog's own topic settings.

    Raises StreamlogError(INVALID_CONFIG), with Kafka's name, for the first value that is refused.
    """
    overrides: dict[str, str] = {}
    for name in sorted(values, key=lambda name: name != _TIMESTAMP_DIFFERENCE_SETTING):
        kafka_value, native_value = _parse_kafka_value(name, values[name])
        overrides |= dict.fromkeys(native_keys_for_kafka_setting(name), native_value)
        majority = replication_factor // 2 + 1
        # Kafka, too, waits for no more replicas than there are.
        if (
            name == _MIN_IN_SYNC_REPLICAS_SETTING
            and min(int(kafka_value), replication_factor) > majority
        ):
            reason = f"writes wait for a majority of {replication_factor} replicas"
            raise invalid_value_error(name, kafka_value, f"1 to {majority}, as {reason}")
    return overrides


def kafka_prefixed_overrides(values: Mapping[str, str | None]) -> dict[str, str]:
    """Return topic overrides with the keys `kafka.NAME`, which remember what a Kafka client has set.

    Raises StreamlogError(INVALID_CONFIG).
    """
    return {
        DECLARED_KEY_PREFIX + name: _parse_kafka_value(name, text)[0]
        for name, text in values.items()
    }


def overrides_from_kafka_prefixed(
    overrides: Mapping[str, str], names: Iterable[str]
) -> dict[str, str]:
    """Return an override of each setting in `names` that a Kafka client has set as `kafka.NAME`.

    A number above streamlog's maximum becomes unlimited, or else that maximum.
    """
    native_overrides = {}
    for name in names:
        if (text := overrides.get(DECLARED_KEY_PREFIX + name)) is not None:
            setting = TOPIC_SETTINGS[name]
            if isinstance(setting, IntegerSetting) and int(text) > setting.maximum:
                text = str(setting.unlimited or setting.maximum)
            native_overrides[name] = text
    return native_overrides


def is_declaration(key: str) -> bool:
    """Return whether a topic override's key is `kafka.NAME`, which remembers a Kafka client's value."""
    return (
        key.startswith(DECLARED_KEY_PREFIX)
        and key.removeprefix(DECLARED_KEY_PREFIX) in KAFKA_SETTING_NAMES
    )


def check_kafka_prefixed_override(key: str, text: str) -> None:
    """Raise INVALID_CONFIG unless a `kafka.NAME` override has a valid value in its canonical form."""
    name = key.removeprefix(DECLARED_KEY_PREFIX)
    if text != (canonical_text := _parse_kafka_value(name, text)[0]):
        raise invalid_value_error(key, text, f"write it as {canonical_text!r}")


def is_kafka_setting_ignored(name: str, text: str) -> bool:
    """Return whether this value of a Kafka topic setting is accepted but has no effect in streamlog."""
    if name in _SETTINGS_WITHOUT_EFFECT and name not in _ALWAYS_SATISFIED:
        return _parse_kafka_value(name, text)[0] != _kafka_default_text(name)
    return name == "compression.type" and text in _PASS_THROUGH_CODECS


def config_to_kafka_settings(config: TopicConfig, replication_factor: int) -> dict[str, str]:
    """Return a topic's effective settings under Kafka's names and in Kafka's notation.

    The values in `kafka.NAME` overrides, which remember what Kafka clients have set, are not used.
    """
    values = {
        name: _kafka_default_text(name)
        for name in _SETTINGS_WITHOUT_EFFECT
        if name not in _REMOVED_IN_KAFKA_4
    }
    values[_MIN_IN_SYNC_REPLICAS_SETTING] = str(replication_factor // 2 + 1)
    for name in (*NATIVE_KEY_BY_KAFKA_NAME, *DERIVED_SETTINGS):
        text = config.value_text(NATIVE_KEY_BY_KAFKA_NAME.get(name, name))
        is_unlimited = name.endswith((".max.ms", MAX_COMPACTION_LAG)) and text == str(UNLIMITED)
        values[name] = str(_LONG_MAX) if is_unlimited else _KAFKA_VALUE_BY_NATIVE.get(text, text)
    if not config.remote_storage_enable:  # The local limits are not in force.
        values |= {name: setting.format(setting.default) for name, setting in TIER_SETTINGS.items()}
    for name in TIER_SETTINGS:  # Kafka refuses -1 unless the whole retention is unlimited too.
        values[name] = "-2" if values[name] == str(UNLIMITED) else values[name]
    return dict(sorted(values.items()))


def values_set_by_kafka_clients(
    overrides: Iterable[tuple[str, str]], config: TopicConfig, replication_factor: int
) -> dict[str, str]:
    """Return the topic settings that Kafka clients have set, with their original names and values.

    A value is left out if the matching streamlog setting has been changed since.
    """
    values = {}
    for key, text in overrides:
        if is_declaration(key):
            name = key.removeprefix(DECLARED_KEY_PREFIX)
            with suppress(StreamlogError):  # The replication factor may have changed.
                native_overrides = overrides_from_kafka_settings({name: text}, replication_factor)
                if not native_overrides or any(
                    config.value_text(native_key) == native_value
                    for native_key, native_value in native_overrides.items()
                ):
                    values[name] = text
    return values


def split_cleanup_policy(text: str) -> list[str]:
    """Return the distinct words of a cleanup policy, in the order in which they are written."""
    return list(dict.fromkeys(word.strip() for word in text.split(",")))


def _kafka_default_text(name: str) -> str:
    return _SETTINGS_WITHOUT_EFFECT[name].format(_SETTINGS_WITHOUT_EFFECT[name].default)


def _parse_kafka_value(name: str, raw_text: str | None) -> tuple[str, str]:
    """Validate the value of a Kafka topic setting. Return its normalized text and streamlog's value.

    The second text is empty if the setting maps to none of streamlog's own.
    """
    native_keys = native_keys_for_kafka_setting(name)
    if raw_text is None:
        raise invalid_value_error(name, "null", "give a value, or leave the setting out")
    text = raw_text.strip()
    base_setting = (
        TOPIC_SETTINGS[native_keys[0]]
        if native_keys
        else DERIVED_SETTINGS.get(name) or _SETTINGS_WITHOUT_EFFECT[name]
    )
    setting = replace(base_setting, key=name)
    if not native_keys:
        if (value := setting.parse(text)) is True and name in _REFUSED_IF_TRUE:
            raise invalid_value_error(
                name, text, f"{_REFUSED_IF_TRUE[name]}; leave it out, or set it to false"
            )
        return setting.format(value), ""
    if name == CLEANUP_POLICY:
        return ",".join(split_cleanup_policy(text)), setting.parse(text)
    if isinstance(setting, ChoiceSetting):
        return text, _parse_choice(setting, text)
    assert isinstance(setting, IntegerSetting)
    if name in _CLAMPED_SETTINGS:
        number = replace(_CLAMPED_SETTINGS[name], key=name).parse(text)
        return str(number), str(min(max(number, setting.minimum), setting.maximum))
    if setting.unlimited is not None and text.isdecimal() and len(text) <= len(str(_LONG_MAX)):
        # Kafka's users write 0 for "at once", and a huge number for "never".
        number = int(text)
        native_value = UNLIMITED if number > setting.maximum else max(number, setting.minimum)
        return str(number), str(native_value)
    return (str(setting.parse(text)),) * 2


def _parse_choice(setting: ChoiceSetting, text: str) -> str:
    native_by_kafka_value = {
        _KAFKA_VALUE_BY_NATIVE.get(word, word): word for word in setting.choices
    }
    if setting.key == "compression.type":
        native_by_kafka_value |= dict.fromkeys(_PASS_THROUGH_CODECS, "producer")
    return native_by_kafka_value[replace(setting, choices=tuple(native_by_kafka_value)).parse(text)]
