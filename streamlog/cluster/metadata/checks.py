"""Validates the names and numbers in topic requests. Each error names the value and its range."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from streamlog.model.cluster_version import (
    VERSION_WITH_COMPACTION,
    VERSION_WITH_RESTORE,
    VERSION_WITH_SCHEMA_VALIDATION,
    VERSION_WITH_TIERED_STORAGE,
    version_needed_message,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.kafka_topic import (
    CLEANER_SETTINGS,
    DECLARED_KEY_PREFIX,
    DERIVED_SETTINGS,
    TIER_SETTINGS,
    check_kafka_prefixed_override,
    is_declaration,
    overrides_from_kafka_prefixed,
)
from streamlog.model.settings.setting import format_for_display, unknown_key_error
from streamlog.model.settings.topic import (
    CLEANUP_POLICY,
    KEY_VALIDATION,
    MAX_COMPACTION_LAG,
    MIN_COMPACTION_LAG,
    REMOTE_STORAGE,
    RESTORE_ID,
    RESTORE_IN_PROGRESS,
    TOPIC_SETTINGS,
    VALUE_VALIDATION,
    TopicConfig,
)
from streamlog.model.text import format_count

TOPIC_NAME_CHARACTERS_MAX = 249
PARTITIONS_PER_TOPIC_MAX = 10_000
PARTITIONS_MAX = 100_000
TOPICS_MAX = 50_000
"""The most topics per cluster. Like PARTITIONS_MAX, this limit is divided among the cluster's users."""
REPLICATION_FACTOR_MAX = 7
PRODUCER_IDS_PER_BLOCK_MAX = 1_000_000
PRODUCER_ID_MAX = 2**62
ADDRESS_CHARACTERS_MAX = 255
RACK_CHARACTERS_MAX = 255

_TOPIC_NAME_PATTERN = re.compile(r"[a-zA-Z0-9._-]{1,249}")
_CLUSTER_VERSION_BY_SETTING = {
    CLEANUP_POLICY: VERSION_WITH_COMPACTION,
    REMOTE_STORAGE: VERSION_WITH_TIERED_STORAGE,
    "merge.batches": VERSION_WITH_COMPACTION,
    KEY_VALIDATION: VERSION_WITH_SCHEMA_VALIDATION,
    VALUE_VALIDATION: VERSION_WITH_SCHEMA_VALIDATION,
    RESTORE_ID: VERSION_WITH_RESTORE,
    RESTORE_IN_PROGRESS: VERSION_WITH_RESTORE,
}
"""The cluster version from which a topic may override each of these settings."""


def check_topic_name(name: str) -> None:
    """Raise INVALID_TOPIC_NAME unless the name is allowed."""
    if _TOPIC_NAME_PATTERN.fullmatch(name) and name not in {".", ".."}:
        return
    quoted_name = ascii(name[:TOPIC_NAME_CHARACTERS_MAX])
    character_count = len(name)
    raise StreamlogError(
        Reason.INVALID_TOPIC_NAME,
        f"topic name {quoted_name} ({character_count} characters) is not allowed: 1 to"
        f" {TOPIC_NAME_CHARACTERS_MAX} characters of [a-zA-Z0-9._-], and not '.' or '..'",
        {"name": quoted_name, "length": str(character_count)},
    )


def check_partition_count(requested_count: int, current_count: int) -> None:
    """Raise INVALID_PARTITION_COUNT unless a topic may grow from `current_count` to `requested_count` partitions."""
    if not current_count < requested_count <= PARTITIONS_PER_TOPIC_MAX:
        raise StreamlogError(
            Reason.INVALID_PARTITION_COUNT,
            f"{requested_count} partitions are out of range: {current_count + 1} to {PARTITIONS_PER_TOPIC_MAX}",
            {
                "value": str(requested_count),
                "minimum": str(current_count + 1),
                "maximum": str(PARTITIONS_PER_TOPIC_MAX),
            },
        )


def check_replication_factor(requested_factor: int, node_count: int, host_count: int) -> None:
    """Raise INVALID_REPLICATION_FACTOR if `requested_factor` is below 1, or above the host count or the maximum."""
    factor_max = min(host_count, REPLICATION_FACTOR_MAX)
    if 1 <= requested_factor <= factor_max:
        return
    shared_hosts_note = (
        f" on {format_count(host_count, 'host')}, and each replica needs its own host"
        if host_count < node_count
        else ""
    )
    raise StreamlogError(
        Reason.INVALID_REPLICATION_FACTOR,
        f"replication factor {requested_factor} is out of range: 1 to {factor_max}"
        f" ({node_count} {'node is' if node_count == 1 else 'nodes are'} registered{shared_hosts_note})",
        {
            "value": str(requested_factor),
            "minimum": "1",
            "maximum": str(factor_max),
            "nodes": str(node_count),
        },
    )


def apply_override_changes(
    old_overrides: Sequence[tuple[str, str]],
    overrides_to_set: Mapping[str, str],
    unset_keys: Sequence[str],
    cluster_version: int,
) -> tuple[tuple[tuple[str, str], ...], TopicConfig]:
    """Set and unset a topic's configuration overrides. Return the new overrides and the `TopicConfig`.

    Overrides that equal the default are dropped. Stored overrides that this release does not know are
    kept unchanged. Raises INVALID_CONFIG.
    """
    for key in unset_keys:
        if key not in TOPIC_SETTINGS and not is_declaration(key):
            raise unknown_key_error(key, TOPIC_SETTINGS, "a topic")
        if key in overrides_to_set:
            raise StreamlogError(
                Reason.INVALID_CONFIG,
                f"{key} is both set to {format_for_display(TOPIC_SETTINGS, key, overrides_to_set[key])} and unset",
                {"key": key, "value": overrides_to_set[key]},
            )
    # Only what is new must be known and in range.
    TopicConfig.from_overrides(
        {key: overrides_to_set[key] for key in overrides_to_set if not is_declaration(key)}
    )
    for key in filter(is_declaration, sorted(overrides_to_set)):
        check_kafka_prefixed_override(key, overrides_to_set[key])
    merged_overrides = {key: value for key, value in old_overrides if key not in unset_keys}
    merged_overrides.update(overrides_to_set)
    changed_keys = {*overrides_to_set, *unset_keys}
    for name in DERIVED_SETTINGS:
        # The latest change wins, whether a Kafka client or a native one made it.
        if name in changed_keys and DECLARED_KEY_PREFIX + name not in changed_keys:
            merged_overrides.pop(DECLARED_KEY_PREFIX + name, None)
        elif name not in changed_keys and DECLARED_KEY_PREFIX + name in changed_keys:
            merged_overrides.pop(name, None)
    if cluster_version >= VERSION_WITH_COMPACTION:
        # Declarations from before this version take effect here, so no later than compaction does.
        merged_overrides |= overrides_from_kafka_prefixed(merged_overrides, CLEANER_SETTINGS)
    tiering_settings = (
        TIER_SETTINGS if cluster_version >= VERSION_WITH_TIERED_STORAGE else [REMOTE_STORAGE]
    )
    merged_overrides |= overrides_from_kafka_prefixed(merged_overrides, tiering_settings)
    config = TopicConfig.from_stored(merged_overrides)
    if config.is_compacted or {MIN_COMPACTION_LAG, MAX_COMPACTION_LAG} & {
        key.removeprefix(DECLARED_KEY_PREFIX) for key in changed_keys
    }:
        TopicConfig.from_overrides(
            {
                key: merged_overrides[key]
                for key in merged_overrides.keys() & {MIN_COMPACTION_LAG, MAX_COMPACTION_LAG}
            }
        )
    _check_settings_supported(config, cluster_version)
    if config.remote_storage_enable and config.is_compacted:
        error_message = (
            f"a topic cannot have both {REMOTE_STORAGE}=true and {CLEANUP_POLICY}={config.cleanup_policy},"
            f" because records in the object store are not compacted; use {CLEANUP_POLICY}=delete"
        )
        raise StreamlogError(
            Reason.INVALID_CONFIG, error_message, {"key": REMOTE_STORAGE, "value": "true"}
        )
    new_overrides = {
        key: value for key, value in merged_overrides.items() if key not in TOPIC_SETTINGS
    }
    new_overrides.update(config.overrides())
    return tuple(sorted(new_overrides.items())), config


def refuse_tiering_without_object_store(overrides: Mapping[str, str], node_id: int) -> None:
    """Raise INVALID_CONFIG if `overrides` enable tiered storage. Call it if there is no object store."""
    for key in (REMOTE_STORAGE, DECLARED_KEY_PREFIX + REMOTE_STORAGE):
        if key in overrides and TOPIC_SETTINGS[REMOTE_STORAGE].parse(overrides[key]):
            error_message = (
                f"{REMOTE_STORAGE}=true needs an object store, and node {node_id} has none; set"
                " remote.storage.location on every node first"
            )
            raise StreamlogError(
                Reason.INVALID_CONFIG, error_message, {"key": REMOTE_STORAGE, "value": "true"}
            )


def _check_settings_supported(config: TopicConfig, cluster_version: int) -> None:
    """Raise INVALID_CONFIG if the topic has a setting that needs a higher cluster version.

    A node of an older release would ignore the setting. For example, that node would delete a compacted
    topic's records by their age, or store records without validating them.
    """
    for key, value in config.overrides().items():
        if cluster_version < (required_version := _CLUSTER_VERSION_BY_SETTING.get(key, 0)):
            error_message = version_needed_message(
                f"topics with {key}={value}", required_version, cluster_version
            )
            raise StreamlogError(Reason.INVALID_CONFIG, error_message, {"key": key, "value": value})
