"""Chooses the settings that an imported topic has during the copy and afterwards."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.kafka_topic import (
    CLEANER_SETTINGS,
    KEYS,
    TIER_SETTINGS,
    declarations,
    derived_overrides,
    from_kafka,
    is_ignored,
)
from streamlog.model.settings.topic import BATCH_BYTES_MAX, POLICY, YEAR_MS, TopicConfig

_KEEP_ALL: Final = {"retention.ms": str(100 * YEAR_MS), "retention.bytes": str(2**62)}
"""The nearly endless retention during the copy.

A later run can distinguish these values from a user's own, which it could not with "unlimited".
"""
_TAKE_ALL: Final = {
    "max.batch.bytes": str(BATCH_BYTES_MAX),
    "message.timestamp.type": "create",
    "message.timestamp.before.max.ms": "-1",
    "message.timestamp.after.max.ms": "-1",
}
"""The settings that make the topic accept every record during the copy."""
_HELD: Final = _KEEP_ALL | _TAKE_ALL
_TUNING: Final = ("segment.", "compression.")
"""The prefixes of settings that get streamlog's default if the source has Kafka's default."""


@dataclass(frozen=True, slots=True)
class Carried:
    """The settings of an imported topic, by streamlog's names, during the copy and afterwards."""

    meanwhile: dict[str, str]
    final: dict[str, str]
    notes: list[str]
    """Remarks on how the settings differ from the source's."""


def carried(
    values: Mapping[str, str],
    changed: Collection[str],
    given: Mapping[str, str],
    own: Mapping[str, str],
    replication_factor: int,
    can_compact: bool = False,
) -> Carried:
    """Translate the settings of a source topic.

    Args:
        values: The settings in effect at the source, by Kafka's names.
        changed: The names of those that are not Kafka's defaults.
        given: The settings from the command line, which override all others.
        own: The settings that the destination topic has set, which override the source's.
        replication_factor: The replication factor at the destination.
        can_compact: Whether the destination's cluster version allows compaction.
    """
    final = {key: TopicConfig().value_text(key) for key in _HELD}
    # If the source's value cannot be translated, these two must not become stricter.
    final |= {"retention.ms": "-1", "max.batch.bytes": str(BATCH_BYTES_MAX)}
    policy = values.get(POLICY, "delete")
    compacts = can_compact and "compact" in policy and "compact" in given.get(POLICY, policy)
    # The source's policy waits for the end, because a resumed copy compares the records it stored.
    compaction = from_kafka({POLICY: policy}, replication_factor) if compacts else {}
    refused = []
    for name, text in sorted(values.items()):
        if name == POLICY or name in CLEANER_SETTINGS:
            if name in changed and compacts:
                compaction |= derived_overrides(declarations({name: text}), CLEANER_SETTINGS)
            elif name in changed and text != "delete":
                refused.append(f"{name}={text}")
        elif (
            name in TIER_SETTINGS
        ):  # Whether to use the destination's store is the operator's choice.
            is_set = name in changed and name not in given and text not in {"false", "-2"}
            refused += [f"{name}={text}"] if is_set else []
        elif name in changed or (name in KEYS and not name.startswith(_TUNING)):
            try:
                final |= from_kafka({name: text}, replication_factor)
            except StreamlogError:
                refused.append(f"{name}={text}")
            else:
                refused += [f"{name}={text}"] if is_ignored(name, text) else []
    notes = [f"settings not copied: {' '.join(refused)}"] if refused else []
    endless = []
    if compacts:
        notes.append("the source's compaction applies from --finish on")
    elif policy != "delete":
        endless = ["retention.bytes"] if "delete" in policy else list(_KEEP_ALL)
        final |= dict.fromkeys(endless, "-1")
        notes.append(f"it is not compacted here, so it needs unlimited {' and '.join(endless)}")
    kept = {
        key: text
        for key, text in own.items()
        if text != _HELD.get(key) and key not in {*endless, *given}
    }
    if differing := [f"{key}={text}" for key, text in kept.items() if final.get(key, text) != text]:
        notes.append(f"kept as it is set here: {' '.join(differing)}")
    chosen = {**kept, **given}
    if not _KEEP_ALL.keys() <= {*chosen, *endless}:
        notes.append("the source's retention applies from --finish on")
    return Carried(final | _KEEP_ALL | chosen | _TAKE_ALL, final | compaction | chosen, notes)
