"""Declares the settings of a topic. A topic stores only those that differ from the defaults."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.quantity import GIB, KIB, MIB
from streamlog.model.settings.setting import (
    BooleanSetting,
    ChoiceSetting,
    IntegerSetting,
    RatioSetting,
    field_name_of,
    invalid_value_error,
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
"""The largest allowed value of max.batch.bytes."""
CLEANUP_POLICY: Final = "cleanup.policy"
MIN_COMPACTION_LAG: Final = "min.compaction.lag.ms"
MAX_COMPACTION_LAG: Final = "max.compaction.lag.ms"
KEY_VALIDATION: Final = "key.schema.validation"
VALUE_VALIDATION: Final = "value.schema.validation"
RESTORE_ID: Final = "restore.id"
RESTORE_IN_PROGRESS: Final = "restore.in.progress"
RESTORE_SETTINGS: Final = (RESTORE_ID, RESTORE_IN_PROGRESS)
"""The settings that hold the state of a restore. Tools that copy or declare settings leave them out."""
PURPOSE: Final = "purpose"
GENERAL_PURPOSE: Final = "general"
QUEUE_PURPOSE: Final = "queue"
STREAM_PURPOSE: Final = "stream"
REMOTE_STORAGE: Final = "remote.storage.enable"


@dataclass(frozen=True, slots=True)
class _CleanupPolicySetting(ChoiceSetting):
    """The cleanup policy, which is written as a list of words in any order."""

    @property
    def allowed_values(self) -> str:
        return "delete, compact, or both as compact,delete"

    def parse(self, text: str) -> str:
        policy = ",".join(sorted({word.strip() for word in text.split(",")}))
        if policy not in self.choices:
            raise invalid_value_error(self.key, text, self.allowed_values)
        return policy


@dataclass(frozen=True, slots=True)
class _LocalRetentionSetting(IntegerSetting):
    """A limit on what a tiered topic keeps on local disks. Kafka's value -2 is read as no limit."""

    def parse(self, text: str) -> int:
        return UNLIMITED if text == "-2" else IntegerSetting.parse(self, text)


@dataclass(frozen=True, slots=True)
class TopicConfig:
    """The effective settings of a topic."""

    retention_ms: int = setting(
        IntegerSetting(7 * DAY_MS, 1, 100 * YEAR_MS, unlimited=UNLIMITED),
        "How long records are kept. The node deletes whole segments, so a record stays until all"
        " records of its segment are older than this. Set it to unlimited to delete nothing by"
        " age. It does not apply if cleanup.policy is compact alone.",
    )
    retention_bytes: int = setting(
        IntegerSetting(UNLIMITED, 1, 2**62, unlimited=UNLIMITED),
        "How much data each partition keeps. While a partition holds more, the node may delete"
        " its oldest segments. Set it to bound the topic's disk space. It does not apply if"
        " cleanup.policy is compact alone.",
    )
    segment_bytes: int = setting(
        IntegerSetting(256 * MIB, 16 * KIB, GIB),
        "The maximum size of a segment file. A larger batch gets a file of its own. Retention"
        " deletes whole segments, so a lower value frees space sooner but creates more files.",
    )
    segment_ms: int = setting(
        IntegerSetting(7 * DAY_MS, SECOND_MS, YEAR_MS),
        "How old a partition's newest segment file may get before the node starts a new one."
        " Lower it for a topic with little traffic and a short retention.",
    )
    max_batch_bytes: int = setting(
        IntegerSetting(MIB, KIB, BATCH_BYTES_MAX),
        "The size of the largest batch that the topic accepts, measured as it is sent, after"
        " compression. A record must fit into one batch, so raise it for large records.",
    )
    message_timestamp_type: str = setting(
        ChoiceSetting("create", ("create", "append")),
        "Whose clock gives records their timestamps. With create, records keep the producer's"
        " timestamp. With append, they get the time at which the leader appended them. Use append"
        " if you cannot trust the producers' clocks.",
    )
    compression_type: str = setting(
        ChoiceSetting("producer", ("producer", "zstd", "none")),
        "How batches are stored. With producer, they are stored as they were sent. With zstd,"
        " the leader compresses batches that arrive uncompressed. With none, the leader stores"
        " all batches uncompressed.",
    )
    compression_level: int = setting(
        IntegerSetting(1, 1, 6),
        "The zstd level that the leader uses when it compresses batches. A higher level saves"
        " space and costs the leader more CPU time.",
    )
    cleanup_policy: str = setting(
        _CleanupPolicySetting("delete", ("delete", "compact", "compact,delete")),
        "How old records are removed. With delete, the node deletes whole segments that are beyond"
        " the retention. With compact, it keeps the latest record of each key forever and removes"
        " the earlier ones, and the topic refuses records without a key. With compact,delete, it"
        " does both.",
    )
    delete_retention_ms: int = setting(
        IntegerSetting(DAY_MS, 0, 100 * YEAR_MS),
        "How long a compacted topic keeps a tombstone, which is a record with a key and a null"
        " value. A tombstone stays for at least this long after it was first compacted. A reader"
        " that takes longer to read the whole topic may miss a deletion.",
    )
    min_compaction_lag_ms: int = setting(
        IntegerSetting(0, 0, 100 * YEAR_MS),
        "How old a record must be before compaction may remove it. Raise it if consumers that"
        " keep up must see every change of a key.",
    )
    max_compaction_lag_ms: int = setting(
        IntegerSetting(UNLIMITED, 1, 100 * YEAR_MS, unlimited=UNLIMITED),
        "How old the oldest uncompacted record may get before a cleaning begins, whatever the"
        " dirty ratio. Set it to remove old values from a topic with little traffic. It cannot be"
        " lower than min.compaction.lag.ms.",
    )
    min_cleanable_dirty_ratio: float = setting(
        RatioSetting(0.5),
        "The share of a partition's bytes that its closed, uncompacted segments must reach before"
        " a cleaning begins. A lower value saves disk space and rewrites the data more often.",
    )
    merge_batches: bool = setting(
        BooleanSetting(False),
        "Whether the cleaner merges the small batches of closed segments into large compressed"
        " ones although the topic is not compacted. Merging removes no record. Set it to save disk"
        " space if producers send few records at a time.",
    )
    message_timestamp_before_max_ms: int = setting(
        IntegerSetting(UNLIMITED, 0, 100 * YEAR_MS, unlimited=UNLIMITED),
        "How old the newest record of a batch may be when the batch arrives. The leader refuses"
        " an older batch with INVALID_TIMESTAMP. Set it to catch producers that send seconds"
        " instead of milliseconds.",
    )
    message_timestamp_after_max_ms: int = setting(
        IntegerSetting(UNLIMITED, 0, 100 * YEAR_MS, unlimited=UNLIMITED),
        "How far in the future a record's timestamp may be. The leader refuses a batch with a"
        " later record with INVALID_TIMESTAMP. Set it to catch producers whose clocks are wrong.",
    )
    deduplication_window_ms: int = setting(
        IntegerSetting(0, 0, YEAR_MS),
        "How long a partition remembers the record_id of a stored record. During that time it"
        " stores no other record with the same id. With 0, the topic refuses records that have an"
        " id. Set it longer than the time for which senders may retry.",
    )
    value_schema_validation: str = setting(
        ChoiceSetting("none", ("none", "id", "payload")),
        "Which values the topic refuses. With id, a value must start with the id of a schema that is"
        " registered in the subject TOPIC-value. With payload, its content must also match that"
        " schema, which costs the leader CPU time for each record. Null values are always accepted.",
    )
    key_schema_validation: str = setting(
        ChoiceSetting("none", ("none", "id", "payload")),
        "Which keys the topic refuses. It works like value.schema.validation, with the subject"
        " TOPIC-key.",
    )
    restore_id: int = setting(
        IntegerSetting(0, 0, 2**53),
        "Identifies the backup that the topic was restored from, so that an interrupted restore can"
        " continue. The command `streamlog backup restore` sets it.",
    )
    restore_in_progress: bool = setting(
        BooleanSetting(False),
        "Whether `streamlog backup restore` has yet to finish the topic. Until then, the topic refuses"
        " producers, and neither retention nor compaction removes any of its records.",
    )
    remote_storage_enable: bool = setting(
        BooleanSetting(False),
        "Whether segments that are beyond the local retention move to the object store, which the"
        " nodes' remote.storage.location names. They stay readable there until retention.ms or"
        " retention.bytes deletes them, even if you turn this off. A compacted topic cannot have it.",
    )
    local_retention_ms: int = setting(
        _LocalRetentionSetting(DAY_MS, 0, 100 * YEAR_MS, unlimited=UNLIMITED),
        "How long records stay on the nodes' disks if remote.storage.enable is set. A segment moves"
        " to the object store when all its records are older than this.",
    )
    local_retention_bytes: int = setting(
        _LocalRetentionSetting(UNLIMITED, 0, 2**62, unlimited=UNLIMITED),
        "How much data each partition keeps on the nodes' disks if remote.storage.enable is set."
        " Older segments move to the object store. Allow for two more segments on each disk.",
    )
    purpose: str = setting(
        ChoiceSetting(GENERAL_PURPOSE, (GENERAL_PURPOSE, QUEUE_PURPOSE, STREAM_PURPOSE)),
        "What the topic was created for. The cluster sets it to queue for the topic of a stored"
        " queue, and to stream for one that a Redis client has created. If you set it to stream"
        " yourself, Redis's DEL can delete the topic.",
    )

    def __post_init__(self) -> None:
        """Raise StreamlogError(INVALID_CONFIG) if a value is out of range."""
        for key, topic_setting in TOPIC_SETTINGS.items():
            topic_setting.check(getattr(self, field_name_of(key)))
        if UNLIMITED != self.max_compaction_lag_ms < self.min_compaction_lag_ms:
            allowed_description = f"at least {MIN_COMPACTION_LAG}, which is {self.min_compaction_lag_ms}, or unlimited"
            raise invalid_value_error(
                MAX_COMPACTION_LAG, self.max_compaction_lag_ms, allowed_description
            )

    @property
    def is_compacted(self) -> bool:
        """Whether the cleaner keeps only the latest record of each key."""
        return self.cleanup_policy != "delete"

    @property
    def validates_schemas(self) -> bool:
        """Whether keys or values are checked against the schema registry."""
        return self.value_schema_validation != "none" or self.key_schema_validation != "none"

    @property
    def has_delete_policy(self) -> bool:
        """Whether the cleanup policy includes "delete", so that the retention limits apply."""
        return self.cleanup_policy != "compact"

    @property
    def effective_retention_ms(self) -> int:
        """The age at which records are deleted, or UNLIMITED if the cleanup policy lacks "delete"."""
        return self.retention_ms if self.has_delete_policy else UNLIMITED

    @property
    def effective_retention_bytes(self) -> int:
        """The size above which records are deleted, or UNLIMITED if the cleanup policy lacks "delete"."""
        return self.retention_bytes if self.has_delete_policy else UNLIMITED

    @classmethod
    def from_overrides(cls, overrides: Mapping[str, str]) -> TopicConfig:
        """Build a topic's settings from {key: text}, with defaults for missing keys.

        Raises StreamlogError(INVALID_CONFIG).
        """
        values_by_key = parse_settings(overrides, TOPIC_SETTINGS, "a topic")
        fields: dict[str, Any] = {field_name_of(key): value for key, value in values_by_key.items()}
        return cls(**fields)

    @classmethod
    def from_stored(cls, overrides: Mapping[str, str]) -> TopicConfig:
        """Parse stored overrides, which another release may have accepted. This never raises.

        Keys and values that this release does not accept are ignored.
        """
        accepted_overrides: dict[str, str] = {}
        for key, text in overrides.items():
            topic_setting = TOPIC_SETTINGS.get(key)
            if topic_setting is None:
                continue
            try:
                topic_setting.parse(text)
            except StreamlogError:
                continue
            accepted_overrides[key] = text
        try:
            return cls.from_overrides(accepted_overrides)
        except StreamlogError:  # The two lags contradict each other. The minimum is a promise.
            del accepted_overrides[MAX_COMPACTION_LAG]
            return cls.from_overrides(accepted_overrides)

    def overrides(self) -> dict[str, str]:
        """Return the text of every setting that differs from its default, by key."""
        return {
            key: topic_setting.format(value)
            for key, topic_setting in TOPIC_SETTINGS.items()
            if (value := getattr(self, field_name_of(key))) != topic_setting.default
        }

    def increasing_overrides(self, overrides: Mapping[str, str]) -> dict[str, str]:
        """Return those of the overrides that would raise a numeric setting above its current value.

        Raises StreamlogError if an override is invalid or is not a whole number.
        """
        increases: dict[str, str] = {}
        for key, new_value in parse_settings(overrides, TOPIC_SETTINGS, "a topic").items():
            if not isinstance(topic_setting := TOPIC_SETTINGS[key], IntegerSetting):
                raise invalid_value_error(key, overrides[key], "only whole numbers can be raised")
            current_value = getattr(self, field_name_of(key))
            if current_value != topic_setting.unlimited and (
                new_value == topic_setting.unlimited or new_value > current_value
            ):
                increases[key] = overrides[key]
        return increases

    def value_text(self, key: str) -> str:
        """Return the topic's effective value for the setting `key`, as text. The key must be a known one."""
        return TOPIC_SETTINGS[key].format(getattr(self, field_name_of(key)))


TOPIC_SETTINGS: Final = settings_of(TopicConfig)
"""The settings of a topic, by key."""
