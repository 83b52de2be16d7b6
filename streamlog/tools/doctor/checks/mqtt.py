"""Checks of the sessions and messages that the cluster keeps for MQTT clients."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from streamlog.model.text import format_count, format_size
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names

USED_PERCENT_MAX: Final = 80


def mqtt_sessions_full(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the MQTT sessions whose backlog of messages is at or near its limit."""
    if sessions := sorted(
        cluster_facts.messaging.full_sessions, key=lambda session: -session.dropped
    ):
        names = join_first_names([repr(session.client_id) for session in sessions])
        dropped_count_text = format_count(sum(session.dropped for session in sessions), "message")
        yield Symptom(
            f"there is little or no room in {format_count(len(sessions), 'MQTT session')} ({names}), with"
            f" {dropped_count_text} dropped so far",
            "Unless mqtt.backlog.overflow is drop, the publishers of a full session are refused."
            " Connect these clients and check that they keep up, or raise mqtt.backlog.max.bytes."
            " If one is gone for good, run streamlog mqtt session delete CLIENT_ID.",
            command("mqtt session list --full"),
        )


def mqtt_not_forwarded(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the QoS 2 messages and wills that cannot be forwarded to a bound topic or queue."""
    for problem in cluster_facts.messaging.mqtt.problems if cluster_facts.messaging.mqtt else ():
        yield Symptom(
            problem,
            "Check that its partitions have leaders, and that their disks have room. Forwarding then continues by itself.",
        )


def mqtt_near_limit(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the cluster's limits on MQTT sessions and their messages that are nearly reached."""
    if (usage := cluster_facts.messaging.mqtt) is None:
        return
    for name, limit in usage.limits.items():
        if 100 * usage.used[name] < USED_PERCENT_MAX * limit:
            continue
        format_amount = format_size if name.endswith("_bytes") else "{:,}".format
        yield Symptom(
            f"MQTT's {name.replace('_bytes', ' messages')} have reached {format_amount(usage.used[name])}, and"
            f" the limit is {format_amount(limit)}",
            "Delete abandoned sessions, and retained messages that nobody needs.",
            command("mqtt retained list")
            if name == "retained_bytes"
            else command("mqtt session list"),
        )
