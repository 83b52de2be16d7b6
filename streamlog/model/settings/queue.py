"""Settings of a queue. All can be changed while it runs; it stores what differs from the defaults."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from streamlog.model.settings.setting import (
    BooleanSetting,
    ChoiceSetting,
    IntegerSetting,
    TextSetting,
    field_of,
    parse_settings,
    setting,
    settings_of,
)
from streamlog.model.settings.topic import HOUR_MS, SECOND_MS, UNLIMITED

DURATION_MS_MAX: Final = 12 * HOUR_MS
"""Of a lease, and of the delay before a retry."""
PRIORITIES: Final = 10
PRIORITY_HEADER: Final = "priority"
RECEIVE_MESSAGES_MAX: Final = 1_000
RECEIVE_WAIT_MS_MAX: Final = 60 * SECOND_MS
RESOLVE_LETTERS_MAX: Final = 500
SETTLE_RECEIPTS_MAX: Final = 2_000


@dataclass(frozen=True, slots=True)
class QueueConfig:
    """The settings in force for a queue."""

    lease_ms: int = setting(
        IntegerSetting(30 * SECOND_MS, 100, DURATION_MS_MAX),
        "How long a delivered message stays hidden from other workers.",
    )
    max_deliveries: int = setting(
        IntegerSetting(5, 1, 1_000, unlimited=UNLIMITED),
        "A message that failed so often becomes a dead letter.",
    )
    dead_letter_topic: str = setting(
        TextSetting(""),
        "Where dead letters go. Without one, messages are tried for ever and can not be rejected.",
    )
    dead_letter_expired: bool = setting(
        BooleanSetting(False), "Expired messages become dead letters, instead of being skipped."
    )
    backoff: str = setting(
        ChoiceSetting("exponential", ("exponential", "fixed")),
        "Whether the delay after a nack doubles with each delivery.",
    )
    backoff_ms: int = setting(
        IntegerSetting(SECOND_MS, 0, DURATION_MS_MAX), "The delay after the first nack."
    )
    backoff_max_ms: int = setting(
        IntegerSetting(HOUR_MS // 4, 0, DURATION_MS_MAX), "The delay doubles up to this."
    )
    backoff_jitter_percent: int = setting(
        IntegerSetting(20, 0, 100), "Up to so much is added to a delay at random."
    )
    order: str = setting(
        ChoiceSetting("none", ("none", "key")),
        "With key, a message waits until the earlier ones of its key are acknowledged or given up.",
    )
    max_open: int = setting(
        IntegerSetting(10_000, 1, 50_000),
        "Messages that are leased, delayed, or read ahead; the rest waits in the topic. Each"
        " priority level has an equal share, one at least.",
    )
    priority_levels: int = setting(
        IntegerSetting(1, 1, PRIORITIES),
        f"Messages with a higher number in their header {PRIORITY_HEADER!r} go first; levels count"
        " from 0. The topics are read once for each level.",
    )
    deliveries_per_second: int = setting(
        IntegerSetting(UNLIMITED, 1, 1_000_000, unlimited=UNLIMITED), "To all workers together."
    )
    breaker_percent: int = setting(
        IntegerSetting(90, 1, 100, unlimited=UNLIMITED),
        "The queue pauses when so many of the last 100 messages have failed.",
    )
    breaker_pause_ms: int = setting(
        IntegerSetting(30 * SECOND_MS, 100, DURATION_MS_MAX),
        "For so long, or until the queue is altered.",
    )
    hold_retention: bool = setting(
        BooleanSetting(False),
        "Keeps retention from deleting messages that the queue is not done with. The topics then"
        " grow for as long as no worker runs. It needs ALTER_CONFIGS on the topics.",
    )
    paused: bool = setting(BooleanSetting(False), "Nothing is delivered.")

    @classmethod
    def from_overrides(cls, overrides: Mapping[str, str]) -> QueueConfig:
        """Defaults, changed by text values by key. Raises StreamlogError(INVALID_CONFIG)."""
        parsed = parse_settings(overrides, QUEUE_SETTINGS, "a queue")
        fields: dict[str, Any] = {field_of(key): value for key, value in parsed.items()}
        return cls(**fields)

    def overrides(self) -> dict[str, str]:
        """Text of every setting that differs from its default, by key."""
        return {
            key: each.format(value)
            for key, each in QUEUE_SETTINGS.items()
            if (value := getattr(self, field_of(key))) != each.default
        }


QUEUE_SETTINGS: Final = settings_of(QueueConfig)
"""By key."""
