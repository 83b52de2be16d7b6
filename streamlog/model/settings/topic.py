"""Settings of a topic. A topic stores only what differs from the defaults."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.quantity import GIB, KIB, MIB
from streamlog.model.settings.setting import (
    ChoiceSetting,
    IntegerSetting,
    field_of,
    parse_settings,
    setting,
    settings_of,
)

SECOND_MS = 1_000
HOUR_MS = 3_600 * SECOND_MS
DAY_MS = 24 * HOUR_MS
YEAR_MS = 365 * DAY_MS
UNLIMITED = -1
BATCH_BYTES_MAX = 16 * MIB
"""Largest value of max.batch.bytes."""


@dataclass(frozen=True, slots=True)
class TopicConfig:
    """The settings in force for a topic."""

    retention_ms: int = setting(
        IntegerSetting(7 * DAY_MS, 1, 100 * YEAR_MS, unlimited=UNLIMITED),
        "Records older than this may be deleted, a whole segment at a time.",
    )
    retention_bytes: int = setting(
        IntegerSetting(UNLIMITED, 1, 2**62, unlimited=UNLIMITED),
        "While a partition holds more than this, its oldest segments may be deleted.",
    )
    segment_bytes: int = setting(
        IntegerSetting(256 * MIB, 16 * KIB, GIB),
        "A new segment file begins before the last one grows beyond this; a larger batch gets a"
        " file of its own.",
    )
    segment_ms: int = setting(
        IntegerSetting(7 * DAY_MS, SECOND_MS, YEAR_MS),
        "A new segment file begins when the last one is older than this.",
    )
    max_batch_bytes: int = setting(
        IntegerSetting(MIB, KIB, BATCH_BYTES_MAX),
        "Largest batch that is accepted, as it is sent (compressed).",
    )
    message_timestamp_type: str = setting(
        ChoiceSetting("create", ("create", "append")),
        "Whose clock stamps a record: the producer's (create) or the leader's (append).",
    )
    compression_type: str = setting(
        ChoiceSetting("producer", ("producer", "zstd", "none")),
        "producer: batches are stored as they were sent; zstd: the leader compresses those that"
        " came uncompressed; none: it stores them uncompressed.",
    )
    compression_level: int = setting(
        IntegerSetting(1, 1, 6),
        "Of zstd, when the leader compresses. Higher levels cost its event loop more time.",
    )
    cleanup_policy: str = setting(
        ChoiceSetting("delete", ("delete",)),
        "How old records go: whole segments beyond the retention are deleted.",
    )
    message_timestamp_before_max_ms: int = setting(
        IntegerSetting(UNLIMITED, 0, 100 * YEAR_MS, unlimited=UNLIMITED),
        "A batch whose newest record is older than this on its arrival is refused.",
    )
    message_timestamp_after_max_ms: int = setting(
        IntegerSetting(UNLIMITED, 0, 100 * YEAR_MS, unlimited=UNLIMITED),
        "A batch with a record that is further in the future than this is refused.",
    )
    deduplication_window_ms: int = setting(
        IntegerSetting(0, 0, YEAR_MS),
        "For so long after a record is stored, its partition takes no other with the same"
        " record_id. 0: records with an id are refused.",
    )

    def __post_init__(self) -> None:
        """Raises StreamlogError(INVALID_CONFIG) for a value outside its range."""
        for key, each in TOPIC_SETTINGS.items():
            each.check(getattr(self, field_of(key)))

    @classmethod
    def from_overrides(cls, overrides: Mapping[str, str]) -> TopicConfig:
        """Defaults, changed by text values by key. Raises StreamlogError(INVALID_CONFIG)."""
        parsed = parse_settings(overrides, TOPIC_SETTINGS, "a topic")
        fields: dict[str, Any] = {field_of(key): value for key, value in parsed.items()}
        return cls(**fields)

    @classmethod
    def from_stored(cls, overrides: Mapping[str, str]) -> TopicConfig:
        """As from_overrides, for what was accepted once, maybe by another version: never raises.

        What this version does not know or no longer allows counts as not given.
        """
        taken: dict[str, str] = {}
        for key, text in overrides.items():
            known = TOPIC_SETTINGS.get(key)
            if known is None:
                continue
            try:
                known.parse(text)
            except StreamlogError:
                continue
            taken[key] = text
        return cls.from_overrides(taken)

    def overrides(self) -> dict[str, str]:
        """Text of every setting that differs from its default, by key."""
        return {
            key: each.format(value)
            for key, each in TOPIC_SETTINGS.items()
            if (value := getattr(self, field_of(key))) != each.default
        }

    def value_text(self, key: str) -> str:
        """Text of the value in force for a known key."""
        return TOPIC_SETTINGS[key].format(getattr(self, field_of(key)))


TOPIC_SETTINGS: Final = settings_of(TopicConfig)
"""By key."""
