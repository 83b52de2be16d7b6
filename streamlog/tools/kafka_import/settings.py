"""Chooses the settings that an imported topic has during the copy and afterwards."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.kafka_topic import (
    CLEANER_SETTINGS,
    NATIVE_KEY_BY_KAFKA_NAME,
    TIER_SETTINGS,
    is_kafka_setting_ignored,
    kafka_prefixed_overrides,
    overrides_from_kafka_prefixed,
    overrides_from_kafka_settings,
)
from streamlog.model.settings.topic import BATCH_BYTES_MAX, CLEANUP_POLICY, YEAR_MS, TopicConfig

_COPY_RETENTION: Final = {"retention.ms": str(100 * YEAR_MS), "retention.bytes": str(2**62)}
"""The nearly unlimited retention settings that an imported topic has while it is being copied.

A later run can distinguish these values from a user's own, which it could not with "unlimited".
"""
_ACCEPT_ALL_SETTINGS: Final = {
    "max.batch.bytes": str(BATCH_BYTES_MAX),
    "message.timestamp.type": "create",
    "message.timestamp.before.max.ms": "-1",
    "message.timestamp.after.max.ms": "-1",
}
"""The settings that make the topic accept every record during the copy."""
_COPY_SETTINGS: Final = _COPY_RETENTION | _ACCEPT_ALL_SETTINGS
_TUNING_PREFIXES: Final = ("segment.", "compression.")
"""The prefixes of Kafka's tuning settings, which are copied only if they are not Kafka's defaults.

Otherwise the imported topic gets streamlog's default.
"""


@dataclass(frozen=True, slots=True)
class ImportedSettings:
    """The settings of an imported topic, by streamlog's names, during the copy and afterwards."""

    during_copy: dict[str, str]
    final: dict[str, str]
    notes: list[str]
    """Remarks on how the settings differ from the source's."""


def translate_settings(
    source_settings: Mapping[str, str],
    non_default_names: Collection[str],
    overrides: Mapping[str, str],
    destination_settings: Mapping[str, str],
    replication_factor: int,
    can_compact: bool = False,
) -> ImportedSettings:
    """Translate the settings of a source topic.

    Args:
        source_settings: The settings in effect at the source, by Kafka's names.
        non_default_names: The names of those that are not Kafka's defaults.
        overrides: The settings from the command line, which override all others.
        destination_settings: The settings that the destination topic has set, which override the source's.
        replication_factor: The replication factor at the destination.
        can_compact: Whether the destination's cluster version allows compaction.
    """
    final_settings = {key: TopicConfig().value_text(key) for key in _COPY_SETTINGS}
    # If the source's value cannot be translated, these two must not become stricter.
    final_settings |= {"retention.ms": "-1", "max.batch.bytes": str(BATCH_BYTES_MAX)}
    cleanup_policy = source_settings.get(CLEANUP_POLICY, "delete")
    should_compact = (
        can_compact
        and "compact" in cleanup_policy
        and "compact" in overrides.get(CLEANUP_POLICY, cleanup_policy)
    )
    # The source's policy waits for the end, because a resumed copy compares the records it stored.
    compaction_settings = (
        overrides_from_kafka_settings({CLEANUP_POLICY: cleanup_policy}, replication_factor)
        if should_compact
        else {}
    )
    uncopied_settings = []
    for name, setting_value in sorted(source_settings.items()):
        if name == CLEANUP_POLICY or name in CLEANER_SETTINGS:
            if name in non_default_names and should_compact:
                compaction_settings |= overrides_from_kafka_prefixed(
                    kafka_prefixed_overrides({name: setting_value}), CLEANER_SETTINGS
                )
            elif name in non_default_names and setting_value != "delete":
                uncopied_settings.append(f"{name}={setting_value}")
        elif (
            name in TIER_SETTINGS
        ):  # Whether to use the destination's store is the operator's choice.
            is_set = (
                name in non_default_names
                and name not in overrides
                and setting_value not in {"false", "-2"}
            )
            uncopied_settings += [f"{name}={setting_value}"] if is_set else []
        elif name in non_default_names or (
            name in NATIVE_KEY_BY_KAFKA_NAME and not name.startswith(_TUNING_PREFIXES)
        ):
            try:
                final_settings |= overrides_from_kafka_settings(
                    {name: setting_value}, replication_factor
                )
            except StreamlogError:
                uncopied_settings.append(f"{name}={setting_value}")
            else:
                uncopied_settings += (
                    [f"{name}={setting_value}"]
                    if is_kafka_setting_ignored(name, setting_value)
                    else []
                )
    notes = [f"settings not copied: {' '.join(uncopied_settings)}"] if uncopied_settings else []
    unlimited_keys = []
    if should_compact:
        notes.append("the source's compaction applies from --finish on")
    elif cleanup_policy != "delete":
        unlimited_keys = (
            ["retention.bytes"] if "delete" in cleanup_policy else list(_COPY_RETENTION)
        )
        final_settings |= dict.fromkeys(unlimited_keys, "-1")
        notes.append(
            f"it is not compacted here, so it needs unlimited {' and '.join(unlimited_keys)}"
        )
    retained_settings = {
        key: text
        for key, text in destination_settings.items()
        if text != _COPY_SETTINGS.get(key) and key not in {*unlimited_keys, *overrides}
    }
    if differing_settings := [
        f"{key}={text}"
        for key, text in retained_settings.items()
        if final_settings.get(key, text) != text
    ]:
        notes.append(f"kept as it is set here: {' '.join(differing_settings)}")
    explicit_settings = {**retained_settings, **overrides}
    if not _COPY_RETENTION.keys() <= {*explicit_settings, *unlimited_keys}:
        notes.append("the source's retention applies from --finish on")
    return ImportedSettings(
        final_settings | _COPY_RETENTION | explicit_settings | _ACCEPT_ALL_SETTINGS,
        final_settings | compaction_settings | explicit_settings,
        notes,
    )
