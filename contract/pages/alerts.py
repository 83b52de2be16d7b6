"""Defines every alert, with its condition, its severity and advice for operators.

`monitoring` generates the Prometheus rules and the reference page from this list. In
Prometheus, each cluster is a job and each node is an instance.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Final

JOBS: Final = 'job=~".*streamlog.*"'
"""Selects streamlog's nodes by job, because a node that is down exports no metrics to select by."""


class Severity(StrEnum):
    """How urgently an operator must respond."""

    CRITICAL = "critical"
    """Page someone. Data is unavailable or being lost, or will be after one more failure."""
    WARNING = "warning"
    """Respond on the next working day."""


@dataclass(frozen=True, slots=True)
class Alert:
    """One alerting rule."""

    name: str
    """The name without its prefix "Streamlog"."""
    expression: str
    minutes: int
    """How long the expression must hold before the alert fires."""
    summary: str
    """This text says what is wrong. It may refer to labels of the result, such as {instance}."""
    advice: str
    see: str
    """The page and the heading in the manual that explain what to do."""


def _p99(metric: str) -> str:
    return f"histogram_quantile(0.99, rate({metric}[5m]))"


_CRITICAL: Final = (
    Alert(
        "NodeDown",
        f"up{{{JOBS}}} == 0",
        2,
        "Prometheus cannot scrape {instance}.",
        "If the node has stopped, read the end of its log and start it. If it is running, check"
        " operations.bind and the network.",
        "operators/troubleshooting#a-node-exits-at-startup",
    ),
    Alert(
        "NoNodeScraped",
        f"absent(up{{{JOBS}}})",
        5,
        "Prometheus scrapes no streamlog node, so no other alert can fire.",
        "Scrape the nodes in a job with streamlog in its name.",
        "reference/alerts#set-up",
    ),
    Alert(
        "NodeFailed",
        "streamlog_node_healthy == 0",
        0,
        "{instance} has failed and cannot continue.",
        "Read the event `node_failed` in its log. Replace the disk if the event names it.",
        "operators/troubleshooting#a-node-failed",
    ),
    Alert(
        "NodesCutOff",
        "max by (job) (streamlog_cluster_nodes - streamlog_cluster_live_nodes) > 0",
        5,
        "Some nodes of {job} cannot reach each other.",
        "`streamlog cluster status` names them. If all are running, check the network between"
        " them.",
        "operators/troubleshooting#nodes-do-not-find-each-other",
    ),
    Alert(
        "NoMetadataLeader",
        "sum by (job) (streamlog_metadata_leader) != 1",
        1,
        "{job} does not have exactly one metadata leader, so topics and users cannot be changed.",
        "Start a majority of the controllers. If there are two leaders, the Prometheus job"
        " scrapes two clusters.",
        "operators/troubleshooting#leader_not_available-request_timed_out-metadata_unavailable",
    ),
    Alert(
        "PartitionsWithoutLeader",
        'max by (job) (streamlog_partitions{state="without_leader"}) > 0',
        1,
        "Some partitions of {job} have no leader and cannot be written or read.",
        "A majority of their replicas is down or unreachable. Start the nodes that `streamlog"
        " cluster status` names.",
        "operators/troubleshooting#leader_not_available-request_timed_out-metadata_unavailable",
    ),
    Alert(
        "ReplicasFailed",
        'streamlog_partitions{state="failed"} > 0',
        1,
        "Replicas on {instance} have stopped because of damaged data or a bug.",
        "Read the errors in the node's log, then restart the node.",
        "operators/troubleshooting#a-replica-is-damaged-after-a-start",
    ),
    Alert(
        "DiskAlmostFull",
        "streamlog_disk_free_bytes < 2 * streamlog_disk_reserve_bytes",
        1,
        "The disk of {instance} is almost full, so the node refuses records or soon will.",
        "Add space, or shorten the retention of the largest topics.",
        "operators/troubleshooting#disk_full",
    ),
    Alert(
        "QueueLosesMessages",
        "max by (job, queue) (increase(streamlog_queue_lost_total[15m])) > 0",
        0,
        "Messages of the queue {queue} were deleted before they were processed.",
        "Raise the retention of its topics, and add workers.",
        "developers/queues#retention",
    ),
    Alert(
        "MessagingCatalogStale",
        "streamlog_messaging_catalog_current == 0",
        2,
        "{instance} cannot reach the messaging catalog, so its AMQP, MQTT, STOMP, Redis, NATS and Service Bus clients cannot publish.",
        "Check the node's network, and that `__messaging` has a leader.",
        "operators/monitoring#exchanges-and-their-queues",
    ),
)

_WARNINGS: Final = (
    Alert(
        "NodeNotReady",
        "streamlog_node_ready == 0",
        10,
        "{instance} is not ready.",
        "Its /readyz lists the reasons. Do not restart another node until it is ready.",
        "operators/troubleshooting#a-node-stays-not-ready-after-a-restart",
    ),
    Alert(
        "NodeProblem",
        "streamlog_node_problems > 0",
        5,
        "{instance} has the problem {problem}.",
        "`streamlog cluster status` says what to do.",
        "operators/troubleshooting#while-it-runs",
    ),
    Alert(
        "NodeRestartsOften",
        "resets(streamlog_node_uptime_seconds[1h]) > 3",
        0,
        "{instance} restarted more than three times in an hour.",
        "Read the service manager's log to see why it exits, and check for a memory limit.",
        "operators/troubleshooting#a-node-failed",
    ),
    Alert(
        "NodeLeftOutOfService",
        'max by (job, condition) (streamlog_cluster_node_conditions{condition!="active"}) > 0',
        24 * 60,
        "A node of {job} has had the condition {condition} for a day.",
        "Find it with `streamlog node list`, then return it to service or remove it.",
        "operators/nodes#restart-nodes",
    ),
    Alert(
        "UnderReplicated",
        "sum by (job) (streamlog_partitions_under_replicated) > 0",
        10,
        "Replicas in {job} are down or far behind, so one more failure may make partitions"
        " unavailable.",
        "`streamlog cluster status` names the node.",
        "operators/troubleshooting#partitions-stay-under-replicated",
    ),
    Alert(
        "ElectionsFrequent",
        "sum_over_time((increase(streamlog_elections_started_total[5m]) > bool 0)[1h:5m]) > 4",
        0,
        "{instance} started elections in more than four of the last twelve five-minute periods.",
        "Heartbeats are being lost. Check the network and the load, or raise election.timeout.ms.",
        "operators/troubleshooting#elections-without-failures",
    ),
    Alert(
        "MovesStalled",
        "max by (job) (streamlog_cluster_moving_partitions) > 0"
        " and sum by (job) (rate(streamlog_replication_copied_bytes_total[5m])) == 0",
        15,
        "Partitions of {job} are being moved, but no data is being copied.",
        "`streamlog partition moves` shows what they are waiting for.",
        "operators/troubleshooting#a-move-does-not-finish",
    ),
    Alert(
        "DataDamaged",
        "streamlog_storage_damaged_ranges > 0",
        10,
        "Damaged data on {instance} is not being repaired.",
        "`streamlog cluster status` names the partitions. Start the nodes that hold their other"
        " replicas. If there are none, `streamlog doctor` says what to do.",
        "operators/disks#respond-to-damaged-data",
    ),
    Alert(
        "DiskFailing",
        "increase(streamlog_storage_damaged_ranges_found_total[1d]) > 3",
        0,
        "{instance} found damaged data several times in a day.",
        "Replace its disk.",
        "operators/nodes#replace-a-dead-node-or-a-lost-disk",
    ),
    Alert(
        "DiskFillingUp",
        "predict_linear(streamlog_disk_free_bytes[6h], 86400) < streamlog_disk_reserve_bytes",
        60,
        "At the rate of the last six hours, the disk of {instance} will be full within a day.",
        "Add space, or shorten the retention of the largest topics. A compacted topic shrinks at its"
        " next compaction, which needs free space itself.",
        "operators/disks#plan-disk-space",
    ),
    Alert(
        "CleanerFailing",
        "streamlog_cleaner_failing_replicas > 0",
        10,
        "The cleaner on {instance} keeps failing on {topic}, so that topic grows.",
        "`streamlog doctor` names the partition and the cause. Free disk space, or repair the"
        " replica.",
        "operators/troubleshooting#the-cleaner-fails",
    ),
    Alert(
        "CleanerStuck",
        "max by (job, instance) (streamlog_cleaner_due_seconds"
        " unless streamlog_cleaner_failing_replicas > 0) > 300"
        " and on (job, instance) rate(streamlog_cleaner_read_bytes_total[5m]) == 0",
        10,
        "The cleaner on {instance} has work to do, but reads nothing.",
        "Check the node's disk. If it works, create a debug bundle and restart the node.",
        "operators/troubleshooting#the-cleaner-falls-behind",
    ),
    Alert(
        "CleanerBehind",
        "streamlog_cleaner_due_seconds > 1800 unless streamlog_cleaner_failing_replicas > 0",
        0,
        "A cleaning of {topic} on {instance} has been due for more than 30 minutes.",
        "Raise cleaner.bytes.per.second or cleaner.memory.bytes. `streamlog doctor` says which.",
        "operators/troubleshooting#the-cleaner-falls-behind",
    ),
    Alert(
        "ObjectStoreFailing",
        "streamlog_tier_failing_replicas > 0",
        5,
        "{instance} cannot use the object store for {topic}.",
        "Run `streamlog doctor`, which shows the cause. The disks fill up meanwhile.",
        "operators/tiered-storage#when-the-store-fails",
    ),
    Alert(
        "UploadsBehind",
        "streamlog_tier_due_seconds > 1800 unless streamlog_tier_failing_replicas > 0",
        0,
        "The uploads of {topic} on {instance} have been behind for more than 30 minutes.",
        "Check the load of the object store, and the network to it.",
        "operators/tiered-storage#when-the-store-fails",
    ),
    Alert(
        "CompactionBlocksReaders",
        "streamlog_cleaner_unreadable_replicas > 0",
        10,
        "Replicas of {topic} on {instance} refuse readers of older records until they have caught"
        " up with their compaction.",
        "Raise cleaner.bytes.per.second. If `streamlog doctor` reports one as the leader, put the"
        " node into maintenance, so that another replica leads.",
        "operators/troubleshooting#the-cleaner-falls-behind",
    ),
    Alert(
        "CompactionPostponed",
        "max by (job, topic) (streamlog_cleaner_postponed_seconds) > 1800",
        0,
        "No cleaning of {topic} could be ordered for more than 30 minutes, so that topic grows.",
        "`streamlog topic describe` says why. Add workers to the queue that holds the records"
        " back, or synchronize the clocks.",
        "operators/troubleshooting#a-topic-is-not-compacted",
    ),
    Alert(
        "FsyncSlow",
        _p99('streamlog_fsync_seconds_bucket{operation="journal"}') + " > 0.064",
        10,
        "Slow fsyncs on {instance} are delaying acknowledgements.",
        "Give the node a faster disk, or a disk that it does not share.",
        "operators/troubleshooting#acknowledgements-are-slow",
    ),
    Alert(
        "JournalAlmostFull",
        "streamlog_journal_live_bytes > 0.7 * streamlog_journal_limit_bytes",
        5,
        "Checkpoints on {instance} are falling behind, so the node will soon refuse records.",
        "Raise journal.files, or find out why the node's disk is slow.",
        "operators/troubleshooting#overloaded-or-produce-gets-slow-under-load",
    ),
    Alert(
        "EventLoopSlow",
        _p99("streamlog_event_loop_lag_seconds_bucket") + " > 0.128",
        10,
        "{instance} has more work than one CPU core can handle.",
        "Give the node a dedicated core, or move partitions to other nodes.",
        "operators/nodes#move-partitions-and-leaders",
    ),
    Alert(
        "RequestsFail",
        "sum by (job, instance, reason) (rate("
        'streamlog_node_errors_total{reason=~"OVERLOADED|DISK_FULL|INTERNAL_ERROR"}[5m])) > 0',
        10,
        "{instance} keeps refusing clients with {reason}.",
        "For INTERNAL_ERROR, read the node's log. For DISK_FULL, free disk space. For OVERLOADED,"
        " reduce the load.",
        "operators/troubleshooting#writing",
    ),
    Alert(
        "ConnectionsNearLimit",
        "streamlog_connections_open / (streamlog_connections_limit > 0) > 0.8",
        5,
        "{instance} will soon refuse connections.",
        "Raise its limit on open files, or find the clients that connect for each call.",
        "operators/networking#allow-enough-connections",
    ),
    Alert(
        "ClockOff",
        "abs(streamlog_node_clock_ahead_seconds) > 1",
        10,
        "The clock of {instance} differs from the other nodes' clocks by more than a second.",
        "Check NTP on that machine.",
        "operators/troubleshooting#a-clock-is-wrong",
    ),
    Alert(
        "RetentionStopped",
        "streamlog_node_clock_certain == 0",
        120,
        "{instance} cannot confirm the time, so it neither deletes by age nor orders compactions,"
        " and its disk is filling up.",
        "Synchronize the clocks, and start the nodes that are down.",
        "operators/nodes#keep-clocks-synchronized",
    ),
    Alert(
        "CertificateExpires",
        "streamlog_certificate_expiry_timestamp_seconds - time() < 14 * 86400"
        " and streamlog_certificate_renewal_due == 1",
        10,
        "A certificate of {instance} expires within 14 days.",
        "Run `streamlog certs renew` and copy the files to the nodes. No restart is needed.",
        "operators/securing-a-cluster#renew-certificates",
    ),
    Alert(
        "LoginsFail",
        "sum by (job) (increase(streamlog_logins_failed_total[10m])) > 20",
        0,
        "More than 20 logins to {job} failed in ten minutes.",
        "The event `login_refused` in the audit log names the user and the address. A client may"
        " have an old password, or someone may be guessing passwords.",
        "operators/securing-a-cluster#when-nobody-can-log-in",
    ),
    Alert(
        "TransactionHoldsReaders",
        "max by (job, topic) (streamlog_transaction_oldest_open_seconds) > 300",
        0,
        "A transaction has held up the committed readers of {topic} for more than five minutes.",
        "`streamlog doctor` names its transactional id. Restart its producer, or run"
        " `streamlog transaction abort`.",
        "operators/transactions#when-a-transaction-holds-readers-up",
    ),
    Alert(
        "AbortedTransactionsNearLimit",
        "max by (job, topic) (streamlog_transactions_aborted_used_ratio) > 0.5",
        5,
        "A partition of {topic} is nearing its limit of aborted transactions, at which no transaction"
        " can begin there.",
        "`streamlog topic describe` says what delays the cleaner, which removes them.",
        "operators/transactions#limits",
    ),
    Alert(
        "TransactionalIdsNearLimit",
        "max by (job) (streamlog_transactional_ids_used_ratio) > 0.5",
        15,
        "A coordinator of {job} has used more than half of its limit of transactional ids.",
        "`streamlog transaction list --all` shows them. Let producers reuse their ids, or lower"
        " transactional.id.expiration.ms.",
        "operators/transactions#limits",
    ),
    Alert(
        "GroupLagNearRetention",
        "max by (job, group, topic) (streamlog_group_lag_seconds) > on (job, topic) group_left"
        " max by (job, topic) (streamlog_topic_retention_seconds) / 2",
        10,
        "The consumer group {group} lags by more than half the retention of {topic}, so records"
        " may be deleted unread.",
        "Start or add members, or raise retention.ms. Delete the group if it is no longer needed.",
        "operators/troubleshooting#the-lag-of-a-consumer-group-grows",
    ),
    Alert(
        "GroupMembersStalled",
        "sum by (job) (streamlog_groups_members_stalled) > 0",
        5,
        "Consumers of {job} have stopped making progress but still own partitions.",
        "`streamlog group describe` names them. Check what their handlers are waiting for.",
        "operators/consumer-groups#fix-a-stalled-consumer",
    ),
    Alert(
        "GroupPartitionsUnowned",
        "sum by (job) (streamlog_groups_partitions_unowned) > 0",
        5,
        "Consumer groups of {job} subscribe to partitions that no member reads.",
        "`streamlog group describe` shows which member blocks the rebalance.",
        "operators/consumer-groups#fix-a-stalled-consumer",
    ),
    Alert(
        "QueueNotWorked",
        'max by (job, queue) (streamlog_queue_messages{state="ready"}) > 0'
        " and max by (job, queue) (rate(streamlog_queue_acknowledged_total[5m])) == 0"
        " unless on (job, queue) streamlog_messaging_queue_delays",
        15,
        "Messages are waiting in the queue {queue}, but none are being acknowledged.",
        "Start workers. `streamlog queue describe` says whether it is paused, and why.",
        "developers/queues#order-priority-and-rate-limits",
    ),
    Alert(
        "QueueNearRetention",
        "max by (job, queue) (streamlog_queue_retention_used_ratio) > 0.5",
        5,
        "Retention will soon delete messages that the queue {queue} has not delivered.",
        "Add workers. Until they have caught up, set `hold.retention=true` on the queue.",
        "developers/queues#retention",
    ),
    Alert(
        "QueueProblem",
        "max by (job, queue) (streamlog_queue_problems) > 0",
        15,
        "The queue {queue} cannot deliver some messages, or cannot store its dead letters.",
        "`streamlog queue describe` says why.",
        "developers/queues#when-a-queue-does-not-deliver",
    ),
    Alert(
        "QueueDeadLetters",
        "max by (job, queue) (increase(streamlog_queue_dead_letters_total[1h])) > 0",
        0,
        "The queue {queue} has new dead letters.",
        "`streamlog queue dlq list` shows their errors. Fix the cause, then redrive them.",
        "developers/dead-letters#inspect-and-redrive-dead-letters",
    ),
    Alert(
        "PublishersBlocked",
        "streamlog_messaging_blocked_connections > 0 and on (job, instance)"
        ' rate(streamlog_messaging_messages_total{outcome="published"}[5m]) == 0',
        5,
        "AMQP, MQTT, STOMP, Redis, NATS or Service Bus connections to {instance} are blocked, and nothing is being published.",
        "Look for partitions without a leader, and for a slow disk.",
        "operators/monitoring#exchanges-and-their-queues",
    ),
    Alert(
        "MessagesRefused",
        'increase(streamlog_messaging_messages_total{outcome="refused"}[15m]) > 0',
        0,
        "Queues or topics have refused messages that were published at {instance}.",
        "The log event `messages_refused` says why. Publishers without confirms lose"
        " these messages.",
        "operators/monitoring#exchanges-and-their-queues",
    ),
    Alert(
        "TransientQueuesNearLimit",
        "streamlog_messaging_transient_bytes / streamlog_messaging_transient_limit_bytes > 0.8",
        5,
        "The transient queues of {instance} have nearly used up their memory.",
        "Find the slow consumer, or give its queue a length limit.",
        "operators/monitoring#exchanges-and-their-queues",
    ),
    Alert(
        "MqttMessagesDropped",
        'increase(streamlog_messaging_messages_total{outcome="dropped"}[15m]) > 0',
        0,
        "MQTT sessions in {job} have dropped QoS 1 or 2 messages for lack of room.",
        "The log event `subscriber_messages_dropped` names them.",
        "operators/mqtt#backlogs",
    ),
    Alert(
        "MqttSessionsNearlyFull",
        "streamlog_mqtt_full_sessions > 0",
        5,
        "MQTT sessions in {job} are nearly full.",
        "`streamlog mqtt session list --full` names them. Connect their clients, or delete them.",
        "operators/mqtt#backlogs",
    ),
    Alert(
        "MqttNearLimit",
        "streamlog_mqtt_used_ratio > 0.8",
        5,
        "MQTT clients in {job} have nearly reached the limit on {resource}.",
        "Delete abandoned sessions, and retained messages that nobody needs.",
        "operators/mqtt#sessions",
    ),
    Alert(
        "MqttForwardingStuck",
        "streamlog_mqtt_stuck_destinations > 0",
        5,
        "Topics or queues in {job} do not store QoS 2 messages and wills.",
        "`streamlog doctor` names them. Look for partitions without a leader, and for full disks.",
        "operators/doctor#checks",
    ),
    Alert(
        "MessagingQueueProblem",
        "streamlog_messaging_queues_with_problems > 0",
        15,
        "Queues at {instance} cannot start, or cannot forward their messages.",
        "Look for a full or missing destination, an owner who has lost a permission,"
        " and an unfinished restore.",
        "operators/monitoring#exchanges-and-their-queues",
    ),
)

ALERTS: Final = {Severity.CRITICAL: _CRITICAL, Severity.WARNING: _WARNINGS}
