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
    shown = ascii(name[:TOPIC_NAME_CHARACTERS_MAX])
    length = len(name)
    raise StreamlogError(
        Reason.INVALID_TOPIC_NAME,
        f"topic name {shown} ({length} characters) is not allowed: 1 to"
        f" {TOPIC_NAME_CHARACTERS_MAX} characters of [a-zA-Z0-9._-], and not '.' or '..'",
        {"name": shown, "length": str(length)},
    )


def check_partition_count(wanted: int, present: int) -> None:
    """Raise INVALID_PARTITION_COUNT unless a topic may grow from `present` to `wanted` partitions."""
    if not present < wanted <= PARTITIONS_PER_TOPIC_MAX:
        raise StreamlogError(
            Reason.INVALID_PARTITION_COUNT,
            f"{wanted} partitions are out of range: {present + 1} to {PARTITIONS_PER_TOPIC_MAX}",
            {
                "value": str(wanted),
                "minimum": str(present + 1),
                "maximum": str(PARTITIONS_PER_TOPIC_MAX),
            },
        )


def check_replication_factor(wanted: int, nodes: int, hosts: int) -> None:
    """Raise INVALID_REPLICATION_FACTOR if `wanted` is below 1, or above the host count or the maximum."""
    highest = min(hosts, REPLICATION_FACTOR_MAX)
    if 1 <= wanted <= highest:
        return
    shared = (
        f" on {format_count(hosts, 'host')}, and each replica needs its own host"
        if hosts < nodes
        else ""
    )
    raise StreamlogError(
        Reason.INVALID_REPLICATION_FACTOR,
        f"replication factor {wanted} is out of range: 1 to {highest}"
        f" ({nodes} {'node is' if nodes == 1 else 'nodes are'} registered{shared})",
        {"value": str(wanted), "minimum": "1", "maximum": str(highest), "nodes": str(nodes)},
    )


def apply_override_changes(
    before: Sequence[tuple[str, str]],
    set_: Mapping[str, str],
    unset: Sequence[str],
    cluster_version: int,
) -> tuple[tuple[tuple[str, str], ...], TopicConfig]:
    """Set and unset a topic's configuration overrides. Return the new overrides and the `TopicConfig`.

    Overrides that equal the default are dropped. Stored overrides that this release does not know are
    kept unchanged. Raises INVALID_CONFIG.
    """
    for key in unset:
        if key not in TOPIC_SETTINGS and not is_declaration(key):
            raise unknown_key_error(key, TOPIC_SETTINGS, "a topic")
        if key in set_:
            raise StreamlogError(
                Reason.INVALID_CONFIG,
                f"{key} is both set to {format_for_display(TOPIC_SETTINGS, key, set_[key])} and unset",
                {"key": key, "value": set_[key]},
            )
    # Only what is new must be known and in range.
    TopicConfig.from_overrides({key: set_[key] for key in set_ if not is_declaration(key)})
    for key in filter(is_declaration, sorted(set_)):
        check_kafka_prefixed_override(key, set_[key])
    merged = {key: value for key, value in before if key not in unset}
    merged.update(set_)
    changed = {*set_, *unset}
    for name in DERIVED_SETTINGS:
        # The latest change wins, whether a Kafka client or a native one made it.
        if name in changed and DECLARED_KEY_PREFIX + name not in changed:
            merged.pop(DECLARED_KEY_PREFIX + name, None)
        elif name not in changed and DECLARED_KEY_PREFIX + name in changed:
            merged.pop(name, None)
    if cluster_version >= VERSION_WITH_COMPACTION:
        # Declarations from before this version take effect here, so no later than compaction does.
        merged |= overrides_from_kafka_prefixed(merged, CLEANER_SETTINGS)
    tiering = TIER_SETTINGS if cluster_version >= VERSION_WITH_TIERED_STORAGE else [REMOTE_STORAGE]
    merged |= overrides_from_kafka_prefixed(merged, tiering)
    config = TopicConfig.from_stored(merged)
    if config.is_compacted or {MIN_COMPACTION_LAG, MAX_COMPACTION_LAG} & {
        key.removeprefix(DECLARED_KEY_PREFIX) for key in changed
    }:
        TopicConfig.from_overrides(
            {key: merged[key] for key in merged.keys() & {MIN_COMPACTION_LAG, MAX_COMPACTION_LAG}}
        )
    _check_settings_supported(config, cluster_version)
    if config.remote_storage_enable and config.is_compacted:
        why = (
            f"a topic cannot have both {REMOTE_STORAGE}=true and {CLEANUP_POLICY}={config.cleanup_policy},"
            f" because records in the object store are not compacted; use {CLEANUP_POLICY}=delete"
        )
        raise StreamlogError(Reason.INVALID_CONFIG, why, {"key": REMOTE_STORAGE, "value": "true"})
    kept = {key: value for key, value in merged.items() if key not in TOPIC_SETTINGS}
    kept.update(config.overrides())
    return tuple(sorted(kept.items())), config


def refuse_tiering_without_object_store(overrides: Mapping[str, str], node_id: int) -> None:
    """Raise INVALID_CONFIG if `overrides` enable tiered storage. Call it if there is no object store."""
    for key in (REMOTE_STORAGE, DECLARED_KEY_PREFIX + REMOTE_STORAGE):
        if key in overrides and TOPIC_SETTINGS[REMOTE_STORAGE].parse(overrides[key]):
            why = (
                f"{REMOTE_STORAGE}=true needs an object store, and node {node_id} has none; set"
                " remote.storage.location on every node first"
            )
            raise StreamlogError(
                Reason.INVALID_CONFIG, why, {"key": REMOTE_STORAGE, "value": "true"}
            )


def _check_settings_supported(config: TopicConfig, cluster_version: int) -> None:
    """Raise INVALID_CONFIG if the topic has a setting that needs a higher cluster version.

    A node of an older release would ignore the setting. For example, that node would delete a compacted
    topic's records by their age, or store records without validating them.
    """
    for key, value in config.overrides().items():
        if cluster_version < (needed := _CLUSTER_VERSION_BY_SETTING.get(key, 0)):
            why = version_needed_message(f"topics with {key}={value}", needed, cluster_version)
            raise StreamlogError(Reason.INVALID_CONFIG, why, {"key": key, "value": value})
