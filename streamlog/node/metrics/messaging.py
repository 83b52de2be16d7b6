"""Collects the metrics of the messaging core, such as connection and message counts, for a scrape."""

from __future__ import annotations

from collections import Counter
from typing import Final

from streamlog.messaging.hub.inspection import describe_hub, merge_hub_descriptions
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.messaging import MessagingRuntime
from streamlog.model.messaging import deaths
from streamlog.model.messaging.arguments import queue_options
from streamlog.node.metrics.samples import MetricSamples

MESSAGE_OUTCOMES: Final = (
    *("published", "unroutable", "refused", "delivered", "acknowledged", "requeued"),
    *(deaths.REJECTED, deaths.EXPIRED, deaths.MAX_LENGTH_REACHED, deaths.DELIVERY_LIMIT),
    *("dropped", "skipped"),
)
"""The values of the label `outcome` of `streamlog_messaging_messages_total`.

All are reported from the start, because Prometheus sees no increase in a series' first value.
"""


def sample_messaging(samples: MetricSamples, messaging_runtime: MessagingRuntime) -> None:
    """Sample the messaging metrics. The number of series does not grow with connections or queues."""
    core = messaging_runtime.core
    sessions = messaging_runtime.sessions.values()
    hosts = core.hosts
    stuck_queues = [
        name
        for name, host in hosts.running.items()
        if host.backlog and host.backlog.forwarding_problem
    ]
    # A host also ends when its queue moves to another node, which is no problem.
    failed_queues = filter(core.storage.is_coordinator_of, hosts.failures)
    for name, value in (
        ("streamlog_messaging_connections", len(sessions)),
        (
            "streamlog_messaging_blocked_connections",
            sum(not session.flow.may_publish for session in sessions),
        ),
        ("streamlog_messaging_channels", sum(len(session.channels) for session in sessions)),
        (
            "streamlog_messaging_consumers",
            core.consumer_limit.used + core.relay.routes.subscription_limit.used,
        ),
        ("streamlog_messaging_unstored_bytes", core.destinations.unstored_bytes.used),
        ("streamlog_messaging_transient_bytes", hosts.memory.used),
        ("streamlog_messaging_transient_limit_bytes", hosts.memory.limit),
        ("streamlog_messaging_catalog_entries", len(core.mirror.topology.entries)),
        ("streamlog_messaging_queues_with_problems", len({*stuck_queues, *failed_queues})),
    ):
        samples.add_counter_or_gauge(name, value)
    for outcome in MESSAGE_OUTCOMES:
        samples.add_counter_or_gauge(
            "streamlog_messaging_messages_total", core.destinations.counters[outcome], outcome
        )
    if core.catalog_replicas.topic.known_topic is not None:
        samples.add_counter_or_gauge("streamlog_messaging_catalog_current", core.mirror.is_current)
    counts_by_protocol = Counter(session.details.get("protocol", "") for session in sessions)
    for protocol, count in counts_by_protocol.items():
        samples.add_counter_or_gauge("streamlog_messaging_protocol_connections", count, protocol)
    if core.hub_runner.hubs:
        _sample_mqtt_hubs(samples, list(core.hub_runner.hubs.values()), core.clock.monotonic_ms())


def _sample_mqtt_hubs(samples: MetricSamples, hubs: list[Hub], now_ms: float) -> None:
    hub_summary = merge_hub_descriptions([describe_hub(hub, now_ms) for hub in hubs])
    samples.add_counter_or_gauge("streamlog_mqtt_sessions", hub_summary.sessions)
    mailboxes = [hub.state.mailboxes for hub in hubs]
    full_session_count = sum(
        sum(map(hub_mailboxes.is_nearly_full, hub_mailboxes.non_empty_mailboxes))
        for hub_mailboxes in mailboxes
    )
    samples.add_counter_or_gauge("streamlog_mqtt_full_sessions", full_session_count)
    samples.add_counter_or_gauge("streamlog_mqtt_retained_messages", hub_summary.retained)
    samples.add_counter_or_gauge("streamlog_mqtt_stuck_destinations", len(hub_summary.problems))
    for name, limit in sorted(hub_summary.limits.items()):
        samples.add_counter_or_gauge(
            "streamlog_mqtt_used_ratio", hub_summary.used[name] / limit, name
        )


def sample_if_delay_queue(
    samples: MetricSamples, messaging_runtime: MessagingRuntime, name: str
) -> None:
    """Set the metric `streamlog_messaging_queue_delays` if the queue is used only to delay messages.

    Such a queue has a message TTL and a dead-letter exchange, but no consumers.
    """
    host = messaging_runtime.core.hosts.running.get(name)
    if host is not None and not host.consumers.all:
        options = queue_options(host.queue.arguments)
        if options.message_ttl_ms is not None and options.dead_letter_exchange is not None:
            samples.add_counter_or_gauge("streamlog_messaging_queue_delays", 1, name)
