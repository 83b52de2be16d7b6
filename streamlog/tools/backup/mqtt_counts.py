"""Counts the MQTT sessions and retained messages in a backup.

A manifest stores the counts of each hub, so that listing backups downloads no state. The manifests
of earlier releases lack them.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamlog.backup.v1.manifest_pb2 import Manifest, MqttCounts, SavedState
from streamlog.backup.v1.state_pb2 import State
from streamlog.model.internal_topics import MESSAGING_TOPIC, SESSIONS_TOPIC
from streamlog.model.text import format_count
from streamlog.tools.backup.repository import BackupRepository


def is_hub_source(source: str) -> bool:
    """Return whether the named section of a backup's state holds MQTT sessions and retained messages."""
    return source.partition("/")[0] in (MESSAGING_TOPIC, SESSIONS_TOPIC)


def lacks_mqtt_counts(source: str, saved_state: SavedState) -> bool:
    """Return whether a backup's section holds MQTT state, but no count of sessions and retained messages."""
    return is_hub_source(source) and not saved_state.HasField("mqtt_counts")


def count_mqtt_state(pages: Iterable[State]) -> MqttCounts:
    """Count the MQTT sessions and retained messages in one hub's backed-up state.

    A session with a `guest_key` at the central hub is left out, because it only stands for a session
    of another hub.
    """
    session_count = 0
    retained_count = 0
    for page in pages:
        for hub_entry in page.hub:
            if hub_entry.HasField("session") and (hub_entry.hub or not hub_entry.session.guest_key):
                session_count += 1
            retained_count += hub_entry.HasField("retained")
    return MqttCounts(sessions=session_count, retained_messages=retained_count)


def stored_mqtt_counts(manifest: Manifest) -> MqttCounts | None:
    """Return a backup's total numbers of MQTT sessions and retained messages, from its manifest alone.

    Return None if the manifest lacks the counts of any hub.
    """
    if any(lacks_mqtt_counts(source, state) for source, state in manifest.states.items()):
        return None
    return _sum_counts([state.mqtt_counts for state in manifest.states.values()])


async def fetch_mqtt_counts(repository: BackupRepository, manifest: Manifest) -> MqttCounts:
    """Return a backup's total numbers of MQTT sessions and retained messages. Raises BackupDamaged.

    If the manifest lacks a hub's counts, that hub's state is downloaded and counted.
    """
    hub_counts = []
    for source, saved_state in manifest.states.items():
        if lacks_mqtt_counts(source, saved_state):
            state = await repository.state(saved_state.pages, f"the state of {source}")
            hub_counts.append(count_mqtt_state([state]))
        else:
            hub_counts.append(saved_state.mqtt_counts)
    return _sum_counts(hub_counts)


def _sum_counts(hub_counts: list[MqttCounts]) -> MqttCounts:
    return MqttCounts(
        sessions=sum(counts.sessions for counts in hub_counts),
        retained_messages=sum(counts.retained_messages for counts in hub_counts),
    )


def format_mqtt_counts(session_count: int | None, retained_count: int | None) -> str:
    """Return a phrase such as "4 MQTT sessions and 1 retained message", or "" if there are none."""
    counts = {"MQTT session": session_count, "retained message": retained_count}
    return " and ".join(
        format_count(count, noun, grouped=True) for noun, count in counts.items() if count
    )
