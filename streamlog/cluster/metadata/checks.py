"""Validates the names and numbers in topic requests. Each error names the value and its range."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from streamlog.model.cluster_version import (
    COMPACTION,
    RESTORE,
    SCHEMA_VALIDATION,
    TIERED_STORAGE,
    version_needed,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.kafka_topic import (
    CLEANER_SETTINGS,
    DECLARED,
    DERIVED_SETTINGS,
    TIER_SETTINGS,
    check_declaration,
    derived_overrides,
    is_declaration,
)
from streamlog.model.settings.setting import readable, unknown_key
from streamlog.model.settings.topic import (
    KEY_VALIDATION,
    MAX_LAG,
    MIN_LAG,
    POLICY,
    REMOTE_STORAGE,
    RESTORE_ID,
    RESTORE_IN_PROGRESS,
    TOPIC_SETTINGS,
    VALUE_VALIDATION,
    TopicConfig,
)
from streamlog.model.text import counted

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

_NAME = re.compile(r"[a-zA-Z0-9._-]{1,249}")
_VERSIONS_NEEDED = {
    POLICY: COMPACTION,
    REMOTE_STORAGE: TIERED_STORAGE,
    "merge.batches": COMPACTION,
    KEY_VALIDATION: SCHEMA_VALIDATION,
    VALUE_VALIDATION: SCHEMA_VALIDATION,
    RESTORE_ID: RESTORE,
    RESTORE_IN_PROGRESS: RESTORE,
}
"""The cluster version from which a topic may override each of these settings."""


def check_topic_name(name: str) -> None:
    """Raise INVALID_TOPIC_NAME unless the name is allowed."""
    if _NAME.fullmatch(name) and name not in {".", ".."}:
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
    """Raise INVALID_PARTITION_COUNT unless a topic may grow from `present` to `wanted`."""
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
    """Raise INVALID_REPLICATION_FACTOR unless `wanted` is in range for nodes on this many hosts."""
    highest = min(hosts, REPLICATION_FACTOR_MAX)
    if 1 <= wanted <= highest:
        return
    shared = (
        f" on {counted(hosts, 'host')}, and each replica needs its own host"
        if hosts < nodes
        else ""
    )
    raise StreamlogError(
        Reason.INVALID_REPLICATION_FACTOR,
        f"replication factor {wanted} is out of range: 1 to {highest}"
        f" ({nodes} {'node is' if nodes == 1 else 'nodes are'} registered{shared})",
        {"value": str(wanted), "minimum": "1", "maximum": str(highest), "nodes": str(nodes)},
    )


def changed_overrides(
    before: Sequence[tuple[str, str]],
    set_: Mapping[str, str],
    unset: Sequence[str],
    cluster_version: int,
) -> tuple[tuple[tuple[str, str], ...], TopicConfig]:
    """Apply a change to a topic's overrides, and return them and the effective settings.

    Overrides that equal the default are dropped. Stored overrides that this release does not know
    are kept unchanged. Raises INVALID_CONFIG.
    """
    for key in unset:
        if key not in TOPIC_SETTINGS and not is_declaration(key):
            raise unknown_key(key, TOPIC_SETTINGS, "a topic")
        if key in set_:
            raise StreamlogError(
                Reason.INVALID_CONFIG,
                f"{key} is both set to {readable(TOPIC_SETTINGS, key, set_[key])} and unset",
                {"key": key, "value": set_[key]},
            )
    # Only what is new must be known and in range.
    TopicConfig.from_overrides({key: set_[key] for key in set_ if not is_declaration(key)})
    for key in filter(is_declaration, sorted(set_)):
        check_declaration(key, set_[key])
    merged = {key: value for key, value in before if key not in unset}
    merged.update(set_)
    changed = {*set_, *unset}
    for name in DERIVED_SETTINGS:
        # The latest change wins, whether a Kafka client or a native one made it.
        if name in changed and DECLARED + name not in changed:
            merged.pop(DECLARED + name, None)
        elif name not in changed and DECLARED + name in changed:
            merged.pop(name, None)
    if cluster_version >= COMPACTION:
        # Declarations from before this version take effect here, so no later than compaction does.
        merged |= derived_overrides(merged, CLEANER_SETTINGS)
    tiering = TIER_SETTINGS if cluster_version >= TIERED_STORAGE else [REMOTE_STORAGE]
    merged |= derived_overrides(merged, tiering)
    config = TopicConfig.from_stored(merged)
    if config.compacts or {MIN_LAG, MAX_LAG} & {key.removeprefix(DECLARED) for key in changed}:
        TopicConfig.from_overrides({key: merged[key] for key in merged.keys() & {MIN_LAG, MAX_LAG}})
    _check_version(config, cluster_version)
    if config.remote_storage_enable and config.compacts:
        why = (
            f"a topic cannot have both {REMOTE_STORAGE}=true and {POLICY}={config.cleanup_policy},"
            f" because records in the object store are not compacted; use {POLICY}=delete"
        )
        raise StreamlogError(Reason.INVALID_CONFIG, why, {"key": REMOTE_STORAGE, "value": "true"})
    kept = {key: value for key, value in merged.items() if key not in TOPIC_SETTINGS}
    kept.update(config.overrides())
    return tuple(sorted(kept.items())), config


def check_without_store(overrides: Mapping[str, str], node_id: int) -> None:
    """Raise INVALID_CONFIG if `overrides` enable tiered storage. Call it on nodes without a store."""
    for key in (REMOTE_STORAGE, DECLARED + REMOTE_STORAGE):
        if key in overrides and TOPIC_SETTINGS[REMOTE_STORAGE].parse(overrides[key]):
            why = (
                f"{REMOTE_STORAGE}=true needs an object store, and node {node_id} has none; set"
                " remote.storage.location on every node first"
            )
            raise StreamlogError(
                Reason.INVALID_CONFIG, why, {"key": REMOTE_STORAGE, "value": "true"}
            )


def _check_version(config: TopicConfig, cluster_version: int) -> None:
    """Raise INVALID_CONFIG if the topic has a setting that a node may not know.

    Such a node would ignore it. It would delete a compacted topic's records by their age, or store
    records without validating them.
    """
    for key, value in config.overrides().items():
        if cluster_version < (needed := _VERSIONS_NEEDED.get(key, 0)):
            why = version_needed(f"topics with {key}={value}", needed, cluster_version)
            raise StreamlogError(Reason.INVALID_CONFIG, why, {"key": key, "value": value})
