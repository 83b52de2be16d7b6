"""Declares the settings of a queue.

All of them can change while the queue runs. A queue stores only those that differ from the
defaults.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from streamlog.model.settings.setting import (
    BooleanSetting,
    ChoiceSetting,
    IntegerSetting,
    TextSetting,
    field_name_of,
    parse_settings,
    setting,
    settings_of,
)
from streamlog.model.settings.topic import HOUR_MS, SECOND_MS, UNLIMITED

DURATION_MS_MAX: Final = 12 * HOUR_MS
"""The longest lease, and the longest delay before a retry."""
LEASE_MS_MIN: Final = 100
PRIORITY_LEVELS_MAX: Final = 10
PRIORITY_HEADER: Final = "priority"
TOPIC_DELETED_LABEL: Final = "pubsub.topic_deleted"
"""The label that the Pub/Sub gateway puts on a queue that it has paused because its topic was deleted."""
CREDIT_MAX: Final = 50_000
"""The most messages that a worker may ask for in advance, as credit, on one Consume stream of a queue.

It is also the most receipts of earlier deliveries that a stream may take over.
"""
RECEIVE_MESSAGES_MAX: Final = 1_000
RECEIVE_WAIT_MS_MAX: Final = 60 * SECOND_MS
RESULTS_WAIT_MS_MAX: Final = 5_000
RESOLVE_DEAD_LETTERS_MAX: Final = 500
SETTLE_RECEIPTS_MAX: Final = 2_000


@dataclass(frozen=True, slots=True)
class QueueConfig:
    """The effective settings of a queue."""

    lease_ms: int = setting(
        IntegerSetting(30 * SECOND_MS, LEASE_MS_MIN, DURATION_MS_MAX),
        "How long a delivered message stays hidden from other workers. If the lease expires"
        " before the worker settles the message or renews the lease, the delivery has failed. A"
        " lower value recovers sooner from a dead worker.",
    )
    max_deliveries: int = setting(
        IntegerSetting(5, 1, 1_000, unlimited=UNLIMITED),
        "How many failed deliveries a message may have before it becomes a dead letter. It"
        " applies only to a queue with a dead.letter.topic.",
    )
    dead_letter_topic: str = setting(
        TextSetting(""),
        "The topic that receives the queue's dead letters. If you leave it out, the Python"
        " client, the command line, the console and Kafka share consumers set it to NAME.dlq and"
        " create that topic. It is empty only if you set it to an empty string, or call the gRPC"
        " method CreateQueue without it. A queue without a dead-letter topic retries its messages"
        " forever, and workers cannot reject them.",
    )
    dead_letter_expired: bool = setting(
        BooleanSetting(False),
        "Whether expired messages become dead letters instead of being skipped. It needs a"
        " dead.letter.topic.",
    )
    backoff: str = setting(
        ChoiceSetting("exponential", ("exponential", "fixed")),
        "How the delay before a retry grows. With exponential, it doubles with each delivery."
        " With fixed, it stays at backoff.ms.",
    )
    backoff_ms: int = setting(
        IntegerSetting(SECOND_MS, 0, DURATION_MS_MAX),
        "How long a message waits for its retry after the first nack. A nack is a worker's"
        " report that it failed to process the message.",
    )
    backoff_max_ms: int = setting(
        IntegerSetting(HOUR_MS // 4, 0, DURATION_MS_MAX),
        "The limit up to which the delay before a retry doubles.",
    )
    backoff_jitter_percent: int = setting(
        IntegerSetting(20, 0, 100),
        "The largest percentage that is added to each retry delay at random, so that messages"
        " that failed together are not retried together.",
    )
    order: str = setting(
        ChoiceSetting("none", ("none", "key")),
        "Whether messages with the same key are delivered one at a time. With key, a message"
        " waits until all earlier messages with its key are acknowledged or given up. The order"
        " holds within one partition and one priority level.",
    )
    max_open: int = setting(
        IntegerSetting(10_000, 1, 50_000),
        "The maximum number of messages that are leased, waiting for a retry, or read ahead."
        " Further messages wait in the topic. Each priority level gets an equal share, and at"
        " least one message. Raise it if many messages wait for a retry, or many keys are stuck.",
    )
    priority_levels: int = setting(
        IntegerSetting(1, 1, PRIORITY_LEVELS_MAX),
        "The number of priority levels, which count from 0. Messages with a higher number in"
        f" their {PRIORITY_HEADER!r} header are delivered first. The queue reads its topics once"
        " per level, so use no more levels than you need.",
    )
    deliveries_per_second: int = setting(
        IntegerSetting(UNLIMITED, 1, 1_000_000, unlimited=UNLIMITED),
        "The maximum number of deliveries per second to all workers together, including retries."
        " Set it to protect a service that the workers call.",
    )
    breaker_percent: int = setting(
        IntegerSetting(90, 1, 100, unlimited=UNLIMITED),
        "The threshold of the circuit breaker. When this many of the last 100 messages have"
        " failed, the queue pauses for breaker.pause.ms. Set it to unlimited to turn the breaker"
        " off.",
    )
    breaker_pause_ms: int = setting(
        IntegerSetting(30 * SECOND_MS, 100, DURATION_MS_MAX),
        "How long the circuit breaker pauses the queue. Altering the queue ends the pause early.",
    )
    hold_retention: bool = setting(
        BooleanSetting(False),
        "Whether the queue keeps retention from deleting messages that it has not finished. The"
        " topics then grow for as long as no worker runs. The queue's owner needs the permission"
        " ALTER_CONFIGS on the topics.",
    )
    paused: bool = setting(
        BooleanSetting(False),
        "Whether deliveries are paused. Producers can still send messages, which wait in the"
        " topic.",
    )

    @classmethod
    def from_overrides(cls, overrides: Mapping[str, str]) -> QueueConfig:
        """Build a queue's settings from {key: text}, with defaults for missing keys.

        Raises StreamlogError(INVALID_CONFIG).
        """
        values_by_key = parse_settings(overrides, QUEUE_SETTINGS, "a queue")
        fields: dict[str, Any] = {field_name_of(key): value for key, value in values_by_key.items()}
        return cls(**fields)

    def overrides(self) -> dict[str, str]:
        """Return the text of every setting that differs from its default, by key."""
        return {
            key: queue_setting.format(value)
            for key, queue_setting in QUEUE_SETTINGS.items()
            if (value := getattr(self, field_name_of(key))) != queue_setting.default
        }


QUEUE_SETTINGS: Final = settings_of(QueueConfig)
"""The settings of a queue, by key."""
