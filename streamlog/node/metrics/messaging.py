"""Reads the state and the counters of the messaging core into samples."""

from __future__ import annotations

from collections import Counter
from typing import Final

from streamlog.messaging.hub.inspection import joined_totals, totals
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.messaging import Messaging
from streamlog.model.messaging import deaths
from streamlog.model.messaging.arguments import queue_options
from streamlog.node.metrics.samples import Samples

OUTCOMES: Final = (
    *("published", "unroutable", "refused", "delivered", "acknowledged", "requeued"),
    *(deaths.REJECTED, deaths.EXPIRED, deaths.TOO_LONG, deaths.DELIVERY_LIMIT),
    *("dropped", "skipped"),
)
"""The values of the label `outcome` of `streamlog_messaging_messages_total`.

All are reported from the start, because Prometheus sees no increase in a series' first value.
"""


def sample_messaging(samples: Samples, messaging: Messaging) -> None:
    """Sample the messaging metrics. The number of series does not grow with connections or queues."""
    core, sessions = messaging.core, messaging.sessions.values()
    hosts = core.hosts
    stuck = [name for name, each in hosts.running.items() if each.backlog and each.backlog.problem]
    # A host also ends when its queue moves to another node, which is no problem.
    failed = filter(core.storage.coordinates, hosts.failures)
    for name, value in (
        ("streamlog_messaging_connections", len(sessions)),
        ("streamlog_messaging_blocked_connections", sum(not s.flow.may_publish for s in sessions)),
        ("streamlog_messaging_channels", sum(len(each.channels) for each in sessions)),
        (
            "streamlog_messaging_consumers",
            core.consumers.used + core.relay.routes.subscriptions.used,
        ),
        ("streamlog_messaging_unstored_bytes", core.destinations.unstored.used),
        ("streamlog_messaging_transient_bytes", hosts.memory.used),
        ("streamlog_messaging_transient_limit_bytes", hosts.memory.limit),
        ("streamlog_messaging_catalog_entries", len(core.mirror.topology.entries)),
        ("streamlog_messaging_queues_with_problems", len({*stuck, *failed})),
    ):
        samples.number(name, value)
    for each in OUTCOMES:
        samples.number("streamlog_messaging_messages_total", core.destinations.counters[each], each)
    if core.replicas.topic.known is not None:
        samples.number("streamlog_messaging_catalog_current", core.mirror.is_current)
    protocols = Counter(each.details.get("protocol", "") for each in sessions)
    for protocol, count in protocols.items():
        samples.number("streamlog_messaging_protocol_connections", count, protocol)
    if core.seat.hubs:
        _sample_hubs(samples, list(core.seat.hubs.values()), core.clock.monotonic_ms())


def _sample_hubs(samples: Samples, hubs: list[Hub], now_ms: float) -> None:
    found = joined_totals([totals(each, now_ms) for each in hubs])
    samples.number("streamlog_mqtt_sessions", found.sessions)
    mailboxes = [each.state.mailboxes for each in hubs]
    full = sum(sum(map(each.is_nearly_full, each.with_messages)) for each in mailboxes)
    samples.number("streamlog_mqtt_full_sessions", full)
    samples.number("streamlog_mqtt_retained_messages", found.retained)
    samples.number("streamlog_mqtt_stuck_destinations", len(found.problems))
    for name, limit in sorted(found.limits.items()):
        samples.number("streamlog_mqtt_used_ratio", found.used[name] / limit, name)


def sample_stored_queue(samples: Samples, messaging: Messaging, name: str) -> None:
    """Report a queue that only delays messages: it has a TTL, dead-lettering and no consumers."""
    host = messaging.core.hosts.running.get(name)
    if host is not None and not host.consumers.all:
        options = queue_options(host.queue.arguments)
        if options.message_ttl_ms is not None and options.dead_letter_exchange is not None:
            samples.number("streamlog_messaging_queue_delays", 1, name)
