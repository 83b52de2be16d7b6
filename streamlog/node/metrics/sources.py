"""Collects a node's Prometheus metric values (samples) from its subsystems and counters.

All functions run on the event loop. They change nothing, except that they prune the counters of
deleted topics.
"""

from __future__ import annotations

import heapq

from replication.raft.effects import Role
from replication.types import METADATA_GROUP, NodeId
from streamlog.cluster.metadata.state import NodeCondition
from streamlog.cluster.view import ClusterView
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason
from streamlog.model.node_security import NodeSecurity
from streamlog.model.settings.node import NodeConfig
from streamlog.model.settings.topic import QUEUE_PURPOSE, UNLIMITED
from streamlog.model.subjects import REGISTRY_BYTES_MAX
from streamlog.model.version import VERSION
from streamlog.node.calls import CallCounters
from streamlog.node.metrics.catalog import (
    METADATA_TOPIC_LABEL,
    QUEUES_SHOWN_MAX,
    STORED_QUEUES_LABEL,
)
from streamlog.node.metrics.counters import NodeCounters
from streamlog.node.metrics.measured_disk import DURABLE_OPERATIONS
from streamlog.node.metrics.messaging import sample_if_delay_queue, sample_messaging
from streamlog.node.metrics.samples import MetricSamples
from streamlog.node.metrics.survey import DiskUsage, ReplicaSurvey, most_lagging_partitions
from streamlog.node.parts import NodeParts
from streamlog.partitions.counters import TrafficCounters
from streamlog.transactions import machine


def sample_counters(samples: MetricSamples, counters: NodeCounters) -> None:
    """Add the node-wide metrics for calls, connections, errors, latencies and fsyncs to `samples`."""
    samples.add_histogram_ms("streamlog_event_loop_lag_seconds", counters.loop_lag_ms)
    _sample_calls(samples, counters.calls)
    samples.add_counter_or_gauge("streamlog_connections_open", counters.connections)
    samples.add_counter_or_gauge("streamlog_connections_limit", counters.connections_max)
    traffic = counters.traffic
    failed_login_count = 0
    for (method, reason), count in sorted(traffic.error_counts.items()):
        samples.add_counter_or_gauge("streamlog_node_errors_total", count, method, reason)
        failed_login_count += count if reason == Reason.AUTHENTICATION_FAILED.name else 0
    # Always report it, even as 0: Prometheus sees no increase in a series that begins with a burst.
    samples.add_counter_or_gauge("streamlog_logins_failed_total", failed_login_count)
    samples.add_histogram_ms("streamlog_produce_latency_seconds", traffic.produce_latency_ms)
    samples.add_histogram_ms("streamlog_commit_latency_seconds", traffic.commit_ms)
    samples.add_counter_or_gauge("streamlog_fetch_disk_reads_total", traffic.disk_fetches)
    samples.add_counter_or_gauge(
        "streamlog_budget_waits_total", traffic.produce_stream_pauses, "produce_stream"
    )
    for operation in DURABLE_OPERATIONS:
        samples.add_histogram_ms(
            "streamlog_fsync_seconds", counters.disk.durations_ms[operation], operation
        )
        samples.add_counter_or_gauge(
            "streamlog_fsync_failures_total", counters.disk.failures[operation], operation
        )


def sample_certificates(samples: MetricSamples, security: NodeSecurity) -> None:
    """Add the expiry time of the node's certificates to `samples`, if the node has certificates."""
    if expiry_ms := security.certificate_expires_at_ms:
        samples.add_counter_or_gauge(
            "streamlog_certificate_expiry_timestamp_seconds", expiry_ms / 1_000
        )
        samples.add_counter_or_gauge("streamlog_certificate_renewal_due", security.renewal_due)


def _sample_calls(samples: MetricSamples, calls: CallCounters) -> None:
    for method, method_counters in sorted(calls.unary.items()):
        samples.add_counter_or_gauge(
            "streamlog_node_calls_total", method_counters.begun_calls, method
        )
        samples.add_summary(
            "streamlog_node_call_seconds",
            method_counters.ended_calls,
            method_counters.total_duration_ms,
            method,
        )
    for method, method_counters in sorted(calls.streams.items()):
        samples.add_counter_or_gauge(
            "streamlog_node_calls_total", method_counters.begun_calls, method
        )
        samples.add_counter_or_gauge(
            "streamlog_node_streams_open", method_counters.open_calls, method
        )


def sample_node_parts(
    samples: MetricSamples,
    config: NodeConfig,
    parts: NodeParts,
    survey: ReplicaSurvey,
    counters: NodeCounters,
    monotonic_ms: float,
) -> None:
    """Add the metrics of storage, replication, consumer groups and the other subsystems to `samples`.

    The node must have joined its cluster. `config` holds its current settings.
    """
    view = parts.cluster.view
    samples.add_counter_or_gauge(
        "streamlog_node_info",
        1,
        str(config.node_id),
        f"{view.cluster_id:032x}",
        config.rack,
        VERSION,
    )
    clock = parts.clock
    samples.add_counter_or_gauge(
        "streamlog_node_clock_ahead_seconds", clock.own_clock_ahead_ms / 1_000
    )
    samples.add_counter_or_gauge(
        "streamlog_node_clock_certain", clock.deletion_time_ms() is not None
    )
    for quota_kind in QuotaKind:
        throttled_s = parts.access.quotas.throttled_ms[quota_kind] / 1_000
        samples.add_counter_or_gauge(
            "streamlog_quota_throttled_seconds_total", throttled_s, quota_kind.value
        )
    _sample_topics(samples, counters.traffic, view)
    _sample_memory_budgets(samples, parts)
    _sample_storage(samples, parts, config)
    _sample_storage_damage(samples, parts)
    _sample_disk_usage(samples, view, survey)
    _sample_log_cleaner(samples, parts, survey)
    _sample_tiered_storage(samples, parts, survey)
    _sample_partitions(samples, parts, survey)
    _sample_replication(samples, parts)
    _sample_consumer_groups(samples, parts, config, monotonic_ms)
    _sample_queues(samples, parts)
    sample_messaging(samples, parts.messaging)
    _sample_transactions(samples, parts, survey)
    _sample_registry(samples, parts)
    _sample_cluster(samples, parts, NodeId(config.node_id))


def _sample_topics(samples: MetricSamples, counters: TrafficCounters, view: ClusterView) -> None:
    counters.prune(lambda topic_id: view.topic_by_id(topic_id) is not None)
    for topic_id, topic_counters in counters.topics():
        topic = view.topic_by_id(topic_id)
        assert topic is not None
        if view.purpose_of(topic) == QUEUE_PURPOSE:
            continue  # A sum would drop when a queue is deleted, which a counter must not.
        for metric_name, value in (
            ("streamlog_produce_batches_total", topic_counters.produced_batches),
            ("streamlog_produce_records_total", topic_counters.produced_records),
            ("streamlog_produce_bytes_total", topic_counters.produced_bytes),
            ("streamlog_produce_duplicates_total", topic_counters.duplicate_batches),
            ("streamlog_fetch_responses_total", topic_counters.fetch_responses),
            ("streamlog_fetch_records_total", topic_counters.fetched_records),
            ("streamlog_fetch_bytes_total", topic_counters.fetched_bytes),
            ("streamlog_fetch_follower_bytes_total", topic_counters.follower_fetched_bytes),
        ):
            samples.add_counter_or_gauge(metric_name, value, topic.name)


def _sample_memory_budgets(samples: MetricSamples, parts: NodeParts) -> None:
    data_plane = parts.data
    replication_budget = parts.raft.budget
    subscribe_budget = parts.native.records.large_message_budget
    for budget_name, used_bytes, limit_bytes in (
        ("produce", data_plane.produce_budget.used, data_plane.produce_budget.limit),
        ("fetch", data_plane.fetch_budget.used, data_plane.fetch_budget.limit),
        ("subscribe", subscribe_budget.used, subscribe_budget.limit),
        (
            "uncommitted",
            replication_budget.uncommitted_bytes,
            replication_budget.uncommitted_bytes_max,
        ),
        ("received", replication_budget.unsynced_bytes, replication_budget.unsynced_bytes_max),
    ):
        samples.add_counter_or_gauge("streamlog_budget_used_bytes", used_bytes, budget_name)
        samples.add_counter_or_gauge("streamlog_budget_limit_bytes", limit_bytes, budget_name)
    samples.add_counter_or_gauge(
        "streamlog_budget_waits_total", data_plane.produce_budget.wait_count, "produce"
    )
    samples.add_counter_or_gauge(
        "streamlog_budget_waits_total", data_plane.fetch_budget.wait_count, "fetch"
    )
    samples.add_counter_or_gauge(
        "streamlog_budget_waits_total", subscribe_budget.wait_count, "subscribe"
    )


def _sample_storage(samples: MetricSamples, parts: NodeParts, config: NodeConfig) -> None:
    store = parts.store
    counters = store.counters
    journal = store.journal
    settings = store.settings
    open_segment_files = store.segment_logs.resources.files
    for name, value in (
        ("streamlog_storage_appended_bytes_total", counters.appended_bytes),
        ("streamlog_storage_direct_bytes_total", counters.direct_bytes),
        ("streamlog_storage_unwritten_bytes", store.unwritten_bytes),
        ("streamlog_storage_oldest_write_seconds", parts.raft.longest_write_wait_ms / 1_000),
        ("streamlog_journal_flushes_total", counters.flushes),
        ("streamlog_journal_frames_total", counters.frames),
        ("streamlog_journal_live_bytes", journal.live_bytes),
        (
            "streamlog_journal_limit_bytes",
            settings.journal.file_bytes * settings.journal.files_max,
        ),
        ("streamlog_journal_pending_bytes", journal.pending_bytes),
        ("streamlog_journal_stalls_total", counters.journal_stalls),
        ("streamlog_checkpoints_total", counters.checkpoints),
        ("streamlog_disk_free_bytes", store.space.free_bytes),
        ("streamlog_disk_reserve_bytes", config.disk_reserve_bytes),
        ("streamlog_segment_files_open", open_segment_files.open_count),
        ("streamlog_segment_files_limit", open_segment_files.limit),
    ):
        samples.add_counter_or_gauge(name, value)
    for file_kind, written_bytes in (
        ("journal", counters.journal_bytes),
        ("segment", counters.segment_bytes),
        ("checkpoint", counters.checkpoint_bytes),
    ):
        samples.add_counter_or_gauge(
            "streamlog_storage_written_bytes_total", written_bytes, file_kind
        )


def _sample_storage_damage(samples: MetricSamples, parts: NodeParts) -> None:
    damage = parts.store.damage
    scrubber = parts.cluster.scrubber
    for name, value in (
        ("streamlog_storage_damaged_ranges", len(damage.unrepaired)),
        ("streamlog_storage_damaged_ranges_found_total", damage.reported_count),
        ("streamlog_storage_damaged_ranges_mended_total", damage.repaired_count),
        ("streamlog_scrub_bytes_total", scrubber.scrubbed_bytes),
    ):
        samples.add_counter_or_gauge(name, value)
    for result, round_count in (
        ("complete", scrubber.complete_round_count),
        ("incomplete", scrubber.incomplete_round_count),
    ):
        samples.add_counter_or_gauge("streamlog_scrub_rounds_total", round_count, result)


def _sample_disk_usage(samples: MetricSamples, view: ClusterView, survey: ReplicaSurvey) -> None:
    usages_by_label: dict[str, list[DiskUsage]] = {METADATA_TOPIC_LABEL: [survey.metadata_use]}
    for topic_id, usage in survey.use_by_topic.items():
        topic = view.topic_by_id(topic_id)
        if topic is not None:  # Else it was deleted, and its files are about to go.
            is_queue_topic = view.purpose_of(topic) == QUEUE_PURPOSE
            usages_by_label.setdefault(
                STORED_QUEUES_LABEL if is_queue_topic else topic.name, []
            ).append(usage)
            if (retention_ms := topic.config.effective_retention_ms) != UNLIMITED:
                samples.add_counter_or_gauge(
                    "streamlog_topic_retention_seconds", retention_ms / 1_000, topic.name
                )
    for topic_label, usages in usages_by_label.items():
        samples.add_counter_or_gauge(
            "streamlog_topic_disk_bytes", sum(usage.size_bytes for usage in usages), topic_label
        )
        samples.add_counter_or_gauge(
            "streamlog_topic_segments", sum(usage.segments for usage in usages), topic_label
        )
        samples.add_counter_or_gauge(
            "streamlog_topic_replicas", sum(usage.replicas for usage in usages), topic_label
        )


def _sample_log_cleaner(samples: MetricSamples, parts: NodeParts, survey: ReplicaSurvey) -> None:
    cleaner = parts.data.cleaner
    samples.add_counter_or_gauge("streamlog_cleaner_passes_total", cleaner.passes)
    samples.add_counter_or_gauge("streamlog_cleaner_read_bytes_total", cleaner.read_bytes)
    samples.add_counter_or_gauge("streamlog_cleaner_removed_records_total", cleaner.removed_records)
    for topic_id, cleaning_statuses in survey.cleaning_by_topic.items():
        if (topic := parts.cluster.view.topic_by_id(topic_id)) is None:
            continue
        cleaning_delays_ms = [
            cleaning_status.due_ms
            for cleaning_status in cleaning_statuses
            if not cleaning_status.waits_for_transaction
        ]
        for name, value in (
            (
                "streamlog_cleaner_cleaned_bytes",
                sum(replica.cleaned_bytes for replica in cleaning_statuses),
            ),
            (
                "streamlog_cleaner_uncleaned_bytes",
                sum(replica.uncleaned_bytes for replica in cleaning_statuses),
            ),
            ("streamlog_cleaner_due_seconds", max(cleaning_delays_ms, default=0) / 1_000),
            (
                "streamlog_cleaner_failing_replicas",
                sum(bool(replica.failure) for replica in cleaning_statuses),
            ),
            (
                "streamlog_cleaner_unreadable_replicas",
                sum(replica.refuses_readers for replica in cleaning_statuses),
            ),
            (
                "streamlog_cleaner_postponed_seconds",
                max(replica.postponed_ms for replica in cleaning_statuses) / 1_000,
            ),
        ):
            samples.add_counter_or_gauge(name, value, topic.name)


def _sample_tiered_storage(samples: MetricSamples, parts: NodeParts, survey: ReplicaSurvey) -> None:
    cache = parts.data.remote_cache
    samples.add_counter_or_gauge("streamlog_tier_written_bytes_total", cache.store.written_bytes)
    samples.add_counter_or_gauge("streamlog_tier_read_bytes_total", cache.store.read_bytes)
    samples.add_counter_or_gauge("streamlog_tier_failed_requests_total", cache.store.failures)
    samples.add_counter_or_gauge("streamlog_tier_cache_bytes", cache.used_bytes)
    for topic_id, replicas in survey.tiers_by_topic.items():
        if (topic := parts.cluster.view.topic_by_id(topic_id)) is None:
            continue
        leader_statuses = [replica.status for replica in replicas if replica.is_leader]
        for name, value in (
            ("streamlog_tier_remote_bytes", sum(status.remote_bytes for status in leader_statuses)),
            ("streamlog_tier_due_bytes", sum(status.due_bytes for status in leader_statuses)),
            (
                "streamlog_tier_due_seconds",
                max((status.due_ms for status in leader_statuses), default=0) / 1_000,
            ),
            (
                "streamlog_tier_failing_replicas",
                sum(bool(replica.status.failure) for replica in replicas),
            ),
        ):
            samples.add_counter_or_gauge(name, value, topic.name)


def _sample_partitions(samples: MetricSamples, parts: NodeParts, survey: ReplicaSurvey) -> None:
    for state, count in (
        ("led", survey.led),
        ("followed", survey.followed),
        ("without_leader", survey.without_leader),
        ("failed", survey.failed),
    ):
        samples.add_counter_or_gauge("streamlog_partitions", count, state)
    for reason, count in (
        ("behind", survey.behind),
        ("unheard", survey.unheard),
        ("installing", survey.installing),
        ("missing", survey.missing),
        ("lost", len(parts.cluster.lost_replicas)),
    ):
        samples.add_counter_or_gauge("streamlog_partitions_not_caught_up", count, reason)
    samples.add_counter_or_gauge("streamlog_partitions_under_replicated", survey.under_replicated)
    samples.add_counter_or_gauge(
        "streamlog_replication_own_lag_records", sum(survey.own_lag.values())
    )
    for (topic_id, partition_number), lag in most_lagging_partitions(survey.lag_of_led):
        topic = parts.cluster.view.topic_by_id(topic_id)
        if topic is not None:
            samples.add_counter_or_gauge(
                "streamlog_replication_partition_lag_records",
                lag,
                topic.name,
                str(partition_number),
            )
    for node_id in sorted(parts.raft.neighbours()):
        lag = survey.lag_by_node.get(node_id, 0)
        samples.add_counter_or_gauge("streamlog_replication_lag_records", lag, str(node_id))


def _sample_replication(samples: MetricSamples, parts: NodeParts) -> None:
    multi_raft = parts.raft
    for node_id, (is_connected, queued_bytes) in sorted(multi_raft.peer_queues().items()):
        samples.add_counter_or_gauge(
            "streamlog_replication_peer_connected", is_connected, str(node_id)
        )
        samples.add_counter_or_gauge(
            "streamlog_replication_queue_bytes", queued_bytes, str(node_id)
        )
    counters = multi_raft.counters
    for name, value in (
        ("streamlog_elections_started_total", counters.elections_started),
        ("streamlog_elections_won_total", counters.elections_won),
        ("streamlog_leaderships_lost_total", counters.leaderships_lost),
        ("streamlog_replication_installs_total", counters.installs_received),
        ("streamlog_replication_copied_bytes_total", multi_raft.copied_bytes),
        ("streamlog_replication_dropped_messages_total", multi_raft.dropped_messages),
    ):
        samples.add_counter_or_gauge(name, value)


def _sample_consumer_groups(
    samples: MetricSamples, parts: NodeParts, config: NodeConfig, monotonic_ms: float
) -> None:
    group_monitor = parts.native.group_watch
    counters = group_monitor.counters
    report = group_monitor.latest_report
    samples.add_counter_or_gauge("streamlog_groups_commits_total", counters.commits)
    samples.add_counter_or_gauge(
        "streamlog_groups_committed_positions_total", counters.committed_offsets
    )
    for cause, count in counters.rebalances.items():
        samples.add_counter_or_gauge("streamlog_groups_rebalances_total", count, cause.name.lower())
    if report is None or not config.groups_survey_ms:
        return  # Without surveys, the values would be stale.
    for phase, count in report.phases.items():
        samples.add_counter_or_gauge("streamlog_groups", count, phase.name.lower())
    for name, value in (
        ("streamlog_groups_members", report.members),
        ("streamlog_groups_members_stalled", report.members_stalled),
        ("streamlog_groups_partitions_unowned", report.partitions_unowned),
        ("streamlog_groups_positions_unmeasured", report.unmeasured),
        ("streamlog_groups_survey_age_seconds", (monotonic_ms - report.taken_at_ms) / 1_000),
    ):
        samples.add_counter_or_gauge(name, value)
    for group_lag in report.groups:
        samples.add_counter_or_gauge("streamlog_group_members", group_lag.members, group_lag.group)
        samples.add_counter_or_gauge(
            "streamlog_group_total_lag_records", group_lag.records, group_lag.group
        )
        samples.add_counter_or_gauge(
            "streamlog_group_longest_lag_seconds", group_lag.lag_ms / 1_000, group_lag.group
        )
    for partition_lag in report.partitions:
        topic = parts.cluster.view.topic_by_id(partition_lag.partition.topic_id)
        if topic is not None:
            labels = (partition_lag.group, topic.name, str(partition_lag.partition.partition))
            samples.add_counter_or_gauge(
                "streamlog_group_lag_records", partition_lag.records, *labels
            )
            samples.add_counter_or_gauge(
                "streamlog_group_lag_seconds", partition_lag.lag_ms / 1_000, *labels
            )


def _sample_queues(samples: MetricSamples, parts: NodeParts) -> None:
    queues = parts.queues.coordinators.running_queues()
    samples.add_counter_or_gauge("streamlog_queues", len(queues))
    for queue in heapq.nlargest(
        QUEUES_SHOWN_MAX, queues, key=lambda running_queue: running_queue.open_count
    ):
        status = queue.description().status
        sample_if_delay_queue(samples, parts.messaging, queue.name)
        for state in ("ready", "leased", "delayed", "dead"):
            samples.add_counter_or_gauge(
                "streamlog_queue_messages", getattr(status, state), queue.name, state
            )
        for name, value in (
            ("streamlog_queue_open_messages", queue.open_count),
            ("streamlog_queue_unread_records", status.unread),
            ("streamlog_queue_backlog_messages", status.backlog),
            (
                "streamlog_queue_retention_used_ratio",
                0 if status.holds_retention else status.retention_used_percent / 100,
            ),
            ("streamlog_queue_problems", len(status.problems)),
            ("streamlog_queue_oldest_age_seconds", status.oldest_age_ms / 1_000),
            ("streamlog_queue_paused", bool(status.paused)),
            ("streamlog_queue_acknowledged_total", status.totals.acknowledged),
            ("streamlog_queue_redeliveries_total", status.totals.redeliveries),
            ("streamlog_queue_dead_letters_total", status.totals.dead_letters),
            ("streamlog_queue_expired_total", status.totals.expired),
            ("streamlog_queue_deleted_total", status.totals.deleted),
            ("streamlog_queue_lost_total", status.totals.deleted - status.totals.cleaned),
        ):
            samples.add_counter_or_gauge(name, value, queue.name)


def _sample_transactions(samples: MetricSamples, parts: NodeParts, survey: ReplicaSurvey) -> None:
    counters = parts.transactions.counters
    leading_coordinators = [
        coordinator for coordinator in parts.transactions.coordinators() if coordinator.is_leading
    ]
    transactional_id_counts = [
        sum(coordinator.state.ids_per_user.values()) for coordinator in leading_coordinators
    ]
    for name, value in (
        ("streamlog_transactions_committed_total", counters.committed),
        ("streamlog_transactions_aborted_total", counters.aborted),
        ("streamlog_transactions_timed_out_total", counters.timed_out),
        (
            "streamlog_transactions_active",
            sum(len(coordinator.active_transactions()) for coordinator in leading_coordinators),
        ),
        ("streamlog_transactional_ids", sum(transactional_id_counts)),
        (
            "streamlog_transactional_ids_used_ratio",
            max(transactional_id_counts, default=0) / machine.IDS_MAX,
        ),
    ):
        samples.add_counter_or_gauge(name, value)
    for topic_id, leader_statuses in survey.transactions_by_topic.items():
        if (topic := parts.cluster.view.topic_by_id(topic_id)) is not None:
            oldest_open_s = max(status.oldest_open_ms for status in leader_statuses) / 1_000
            used_ratio = max(
                status.aborted_count / status.aborted_limit for status in leader_statuses
            )
            samples.add_counter_or_gauge(
                "streamlog_transaction_oldest_open_seconds", oldest_open_s, topic.name
            )
            samples.add_counter_or_gauge(
                "streamlog_transactions_aborted_used_ratio", used_ratio, topic.name
            )


def _sample_registry(samples: MetricSamples, parts: NodeParts) -> None:
    for coordinator in parts.registry.coordinators():
        if coordinator.is_leading:
            state = coordinator.state
            used_bytes = sum(state.bytes_by_user.values())
            samples.add_counter_or_gauge("streamlog_registry_schemas", len(state.schemas))
            samples.add_counter_or_gauge(
                "streamlog_registry_used_ratio", used_bytes / REGISTRY_BYTES_MAX
            )


def _sample_cluster(samples: MetricSamples, parts: NodeParts, node_id: NodeId) -> None:
    view = parts.cluster.view
    metadata_group = parts.raft.groups.get(METADATA_GROUP)
    live_node_ids = parts.raft.live_nodes()
    samples.add_counter_or_gauge("streamlog_metadata_applied_offset", view.metadata_offset)
    if metadata_group is not None:
        samples.add_counter_or_gauge("streamlog_metadata_commit_offset", metadata_group.commit_end)
        samples.add_counter_or_gauge("streamlog_metadata_term", metadata_group.term)
        samples.add_counter_or_gauge(
            "streamlog_metadata_leader", metadata_group.role is Role.LEADER
        )
    samples.add_counter_or_gauge("streamlog_cluster_nodes", len(view.nodes()))
    known_node_ids = {node_id: None, **dict.fromkeys(view.other_nodes())}
    samples.add_counter_or_gauge(
        "streamlog_cluster_live_nodes", sum(node in live_node_ids for node in known_node_ids)
    )
    conditions = [node.condition for node in view.nodes()]
    for condition in NodeCondition:
        samples.add_counter_or_gauge(
            "streamlog_cluster_node_conditions",
            conditions.count(condition),
            condition.name.lower(),
        )
    state = view.state
    samples.add_counter_or_gauge(
        "streamlog_cluster_moving_partitions", len(state.moving) if state else 0
    )
    samples.add_counter_or_gauge("streamlog_cluster_topics", len(view.topics()))
