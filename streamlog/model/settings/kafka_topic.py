"""Settings of topics by Kafka's names and values, to and from ours.

A value is accepted if it is translated, or if it asks for nothing that a topic does not do anyway; then
nothing is stored.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from streamlog.model.settings.setting import ChoiceSetting, IntegerSetting, refusal, unknown_key
from streamlog.model.settings.topic import TOPIC_SETTINGS, UNLIMITED, TopicConfig

_LONG_MAX: Final = 2**63 - 1
_RENAMED: Final = {
    "max.batch.bytes": "max.message.bytes",
    "compression.level": "compression.zstd.level",
}
_NATIVE_ONLY: Final = ("deduplication.window.ms",)
"""Kafka's records have no ids, and tools that copy settings to Kafka would fail on it."""
KEYS: Final = {_RENAMED.get(key, key): key for key in TOPIC_SETTINGS if key not in _NATIVE_ONLY}
"""Ours, by Kafka's names."""
_WORDS: Final = {"create": "CreateTime", "append": "LogAppendTime", "none": "uncompressed"}
_MIN_IN_SYNC: Final = "min.insync.replicas"
_FLUSH: Final = {"flush.messages": "1", "flush.ms": "0"}
"""Upper bounds, so any value holds."""
_DEFAULT_ONLY: Final = {
    "compression.gzip.level": "-1",
    "compression.lz4.level": "9",
    "delete.retention.ms": "86400000",
    "file.delete.delay.ms": "60000",
    "follower.replication.throttled.replicas": "",
    "index.interval.bytes": "4096",
    "leader.replication.throttled.replicas": "",
    "local.retention.bytes": "-2",
    "local.retention.ms": "-2",
    "max.compaction.lag.ms": str(_LONG_MAX),
    "min.cleanable.dirty.ratio": "0.5",
    "min.compaction.lag.ms": "0",
    "preallocate": "false",
    "remote.log.copy.disable": "false",
    "remote.log.delete.on.disable": "false",
    "remote.storage.enable": "false",
    "segment.index.bytes": "10485760",
    "segment.jitter.ms": "0",
    "unclean.leader.election.enable": "false",
}
"""Of mechanisms that do not exist here, with Kafka's defaults, which templates spell out."""
_NAMES: Final = (*KEYS, _MIN_IN_SYNC, *_FLUSH, *_DEFAULT_ONLY)


def key_of(name: str) -> str | None:
    """Our key; None: nothing is stored for it. Raises StreamlogError(INVALID_CONFIG)."""
    if name not in _NAMES:
        raise unknown_key(name, _NAMES, "a topic")
    return KEYS.get(name)


def from_kafka(values: Mapping[str, str | None], replication_factor: int) -> dict[str, str]:
    """Our overrides. Raises StreamlogError(INVALID_CONFIG), in Kafka's words, for the first bad one."""
    overrides = {}
    for name, text in values.items():
        key = key_of(name)
        if text is None:
            raise refusal(name, "null", "give a value, or leave the setting out")
        if key is None:
            _check_holds(name, text.strip(), replication_factor)
        else:
            overrides[key] = _translated(name, text.strip())
    return overrides


def to_kafka(config: TopicConfig, replication_factor: int) -> dict[str, str]:
    """All that is in force, by name."""
    values = {
        **_FLUSH,
        _MIN_IN_SYNC: str(replication_factor // 2 + 1),
        "unclean.leader.election.enable": "false",
    }
    for name, key in KEYS.items():
        text = config.value_text(key)
        is_endless = name.endswith(".max.ms") and text == str(UNLIMITED)
        values[name] = str(_LONG_MAX) if is_endless else _WORDS.get(text, text)
    return dict(sorted(values.items()))


def _translated(name: str, text: str) -> str:
    setting = replace(TOPIC_SETTINGS[KEYS[name]], key=name)
    if isinstance(setting, ChoiceSetting):
        ours = {_WORDS.get(word, word): word for word in setting.choices}
        return ours[replace(setting, choices=tuple(ours)).parse(text)]
    assert isinstance(setting, IntegerSetting)
    if setting.unlimited is not None and text.isdecimal() and len(text) <= len(str(_LONG_MAX)):
        # Kafka's users write 0 for "at once", and a huge number for "never".
        text = str(UNLIMITED if int(text) > setting.maximum else max(int(text), setting.minimum))
    return str(setting.parse(text))


def _check_holds(name: str, text: str, replication_factor: int) -> None:
    if name in _DEFAULT_ONLY:
        if text.lower() != _DEFAULT_ONLY[name]:
            allowed = f"it is not supported; leave it out, or at {_DEFAULT_ONLY[name]!r}"
            raise refusal(name, text, allowed)
        return
    value = IntegerSetting(1, 0, _LONG_MAX, key=name).parse(text)
    majority = replication_factor // 2 + 1
    # Kafka, too, waits for no more replicas than there are.
    if name == _MIN_IN_SYNC and not 1 <= min(value, replication_factor) <= majority:
        allowed = f"1 to {majority}, as writes wait for a majority of {replication_factor} replicas"
        raise refusal(name, text, allowed)
