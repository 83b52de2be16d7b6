"""Defines every metric of a node, with its meaning and advice for operators.

The scrape, its HELP lines, the dashboard's descriptions and `docs/reference/metrics.md` all use
this list. Sampling a name that is not in it is a bug.

Labels have a bounded number of values: topics with a replica on this node, nodes, methods, error
reasons and kinds of work, but never clients. Of what this node coordinates, only the 500 consumer
groups and 500 partitions with the most lag and the 500 fullest queues get series.

Names follow the conventions of Prometheus, with base units and `_total` for counters.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from types import MappingProxyType
from typing import Final


class Kind(Enum):
    """The Prometheus type of a metric."""

    COUNTER = "counter"
    """A value that only grows, usually from zero at the start of the node."""
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    """Counts below ascending bounds, and the sum of the values."""
    SUMMARY = "summary"
    """A count and a sum."""


@dataclass(frozen=True, slots=True)
class MetricInfo:
    """The definition of one metric."""

    name: str
    kind: Kind
    meaning: str
    """This text says what the metric measures."""
    advice: str
    """This text says which values need attention, and what to do about them."""
    labels: tuple[str, ...] = ()


TOPIC: Final = ("topic",)
NODE: Final = ("node",)
GROUP: Final = ("group",)
QUEUE: Final = ("queue",)
QUEUES_SHOWN: Final = 500
METADATA_TOPIC: Final = "(metadata)"
"""The value of the label `topic` for the metadata log. No topic can have this name."""
QUEUE_TOPICS: Final = "(stored queues)"
"""The value of the label `topic` for the sum over the topics of stored queues, which may be thousands."""

_C, _G, _H, _S = Kind.COUNTER, Kind.GAUGE, Kind.HISTOGRAM, Kind.SUMMARY

SECTIONS: Final[tuple[tuple[str, tuple[MetricInfo, ...]], ...]] = (
    (
        "Node",
        (
            MetricInfo(
                "streamlog_node_info",
                _G,
                "Always 1. The labels identify the node and its version.",
                "Compare the versions of all nodes after an upgrade.",
                ("node", "cluster", "rack", "version"),
            ),
            MetricInfo(
                "streamlog_node_healthy",
                _G,
                "1 while the node works, and 0 after its disk or its metadata has failed.",
                "If it is 0, read the event node_failed in the log. Replace the disk if the event"
                " names it.",
            ),
            MetricInfo(
                "streamlog_node_ready",
                _G,
                "1 when the node is registered, has caught up and is not stopping, as /readyz"
                " reports.",
                "If it stays 0 for longer than a restart takes, /readyz lists the reasons.",
            ),
            MetricInfo(
                "streamlog_node_problems",
                _G,
                "1 while the node has this problem but keeps running.",
                "The event problem_found, /readyz and `streamlog cluster status` say what to do.",
                ("problem",),
            ),
            MetricInfo(
                "streamlog_node_uptime_seconds",
                _G,
                "Time since the node started.",
                "It resets at every restart. Look up unexpected restarts in the service manager's"
                " log.",
            ),
            MetricInfo(
                "streamlog_node_clock_ahead_seconds",
                _G,
                "How far the node's wall clock is ahead of most nodes' clocks. It is negative if"
                " the clock is behind.",
                "If it is far from 0, check NTP on the node. Beyond clock.offset.max.ms, the node"
                " is not ready.",
            ),
            MetricInfo(
                "streamlog_node_clock_certain",
                _G,
                "1 while the node agrees with most nodes on the time. At 0, it deletes no records"
                " or committed offsets by age.",
                "If it stays 0 for hours, disks fill up. See /readyz and the event"
                " cluster_time_stepped, and check whether half of the nodes are down.",
            ),
            MetricInfo(
                "streamlog_event_loop_lag_seconds",
                _H,
                "Delay of the event loop, sampled ten times per second.",
                "If it is often above 0.1, the node has more work than a core can do. Move leaders"
                " or partitions to other nodes, or give each node on the machine its own core.",
            ),
            MetricInfo(
                "streamlog_node_calls_total",
                _C,
                "Calls and streams started, by method.",
                "Thousands of unary calls per second use up a core, so busy clients should keep"
                " streams open.",
                ("method",),
            ),
            MetricInfo(
                "streamlog_node_call_seconds",
                _S,
                "Number and total duration of completed unary calls, by method.",
                "If the average of CreateTopic and similar calls grows, metadata changes are"
                " waiting for a majority of the controllers.",
                ("method",),
            ),
            MetricInfo(
                "streamlog_node_streams_open",
                _G,
                "Streams that clients and other nodes hold open, by method.",
                "Each stream uses memory and file descriptors. If the number only grows, clients"
                " are leaking streams.",
                ("method",),
            ),
            MetricInfo(
                "streamlog_connections_open",
                _G,
                "Open connections from clients and other nodes, counted at least every ten"
                " seconds.",
                "A client needs one connection per node. If there are many more, look for clients"
                " that connect for each call.",
            ),
            MetricInfo(
                "streamlog_connections_limit",
                _G,
                "Maximum number of connections, set by open.connections or by the limit on open"
                " files. The node closes further connections at once.",
                "Raise the limit on open files (ulimit -n, LimitNOFILE) before it is reached.",
            ),
            MetricInfo(
                "streamlog_node_errors_total",
                _C,
                "Errors returned to callers, within streams or as the status of a call, by method"
                " and reason.",
                "Bursts of NOT_LEADER and LEADER_NOT_AVAILABLE after a leader change are"
                " harmless. Investigate OVERLOADED, DISK_FULL and INTERNAL_ERROR.",
                ("method", "reason"),
            ),
            MetricInfo(
                "streamlog_logins_failed_total",
                _C,
                "Logins refused because of a wrong password, key or token.",
                "If it grows, the event login_refused in the audit log names the user and the"
                " address.",
            ),
            MetricInfo(
                "streamlog_certificate_expiry_timestamp_seconds",
                _G,
                "Unix time at which the node's first certificate expires. It is absent if the"
                " node has no certificate.",
                "Renew before this time, because neither clients nor nodes can connect afterwards.",
            ),
            MetricInfo(
                "streamlog_certificate_renewal_due",
                _G,
                "1 during the last 30 days of a certificate, or during the last fifth of a"
                " short-lived one.",
                "If it is 1, run `streamlog certs renew`, or find out why your renewal tool did"
                " not run.",
            ),
            MetricInfo(
                "streamlog_quota_throttled_seconds_total",
                _C,
                "Time for which users were throttled, by the quota that they exceeded.",
                "Its rate is the number of users being throttled. `streamlog quota list` shows"
                " their quotas.",
                ("quota",),
            ),
        ),
    ),
    (
        "Produce",
        (
            MetricInfo(
                "streamlog_produce_batches_total",
                _C,
                "Batches that were stored and acknowledged, by topic.",
                "If batches average fewer than about ten records, producers should linger longer.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_produce_records_total",
                _C,
                "Records that were stored and acknowledged, by topic.",
                "Its rate is the topic's write rate. Compare it with"
                " streamlog_fetch_records_total.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_produce_bytes_total",
                _C,
                "Payload bytes that were stored, after compression, by topic.",
                "Multiply its rate by the retention time to estimate the disk space for one copy"
                " of the topic, unless the topic is compacted.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_produce_duplicates_total",
                _C,
                "Batches that were recognized as duplicates of stored batches, by topic.",
                "If it grows, producers are retrying. Look for lost connections, or for timeouts"
                " that are shorter than a commit takes.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_produce_latency_seconds",
                _H,
                "Time from receiving a batch to having its result, including waits for buffer"
                " space, fsyncs and the majority.",
                "If it is high while streamlog_commit_latency_seconds is low, the node is at its"
                " limit of in-flight bytes. See streamlog_budget_waits_total.",
            ),
            MetricInfo(
                "streamlog_commit_latency_seconds",
                _H,
                "Time from accepting a batch until a majority has fsynced it.",
                "If streamlog_fsync_seconds is also high, this node's disk is slow. Otherwise,"
                " check the followers' disks and the network.",
            ),
        ),
    ),
    (
        "Fetch",
        (
            MetricInfo(
                "streamlog_fetch_responses_total",
                _C,
                "Responses with data that were sent to consumers, by topic.",
                "If responses average less than a few KB, consumers should set min_bytes.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_fetch_records_total",
                _C,
                "Records sent to consumers, by topic.",
                "If its rate is below the rate of produced records, consumers are falling behind.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_fetch_bytes_total",
                _C,
                "Bytes of batches sent to consumers, by topic.",
                "Its rate is the network bandwidth that consumers use. With many consumers, it is"
                " a multiple of the produced bytes.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_fetch_follower_bytes_total",
                _C,
                "The part of streamlog_fetch_bytes_total that followers sent to consumers in"
                " their rack, by topic.",
                "If it stays flat although consumers name a rack, no node is in that rack or its"
                " followers are behind.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_fetch_disk_reads_total",
                _C,
                "Reads for Fetch streams that had to wait for the disk.",
                "If its rate is high, consumers are reading old data that is not in the page"
                " cache. More memory helps.",
            ),
        ),
    ),
    (
        "Bounds",
        (
            MetricInfo(
                "streamlog_budget_used_bytes",
                _G,
                "Bytes held in each memory budget: produce (unanswered requests), fetch (reads),"
                " subscribe (large records being sent), uncommitted (entries awaiting a majority)"
                " and received (entries awaiting the disk).",
                "If a budget stays at its limit, it drains too slowly. Check the commit latency"
                " and the fsync times.",
                ("budget",),
            ),
            MetricInfo(
                "streamlog_budget_limit_bytes",
                _G,
                "The configured limit of each memory budget.",
                "Raise a limit only if the machine has the memory.",
                ("budget",),
            ),
            MetricInfo(
                "streamlog_budget_waits_total",
                _C,
                "Number of times that a stream had to wait because a memory budget was full.",
                "Occasional waits are normal backpressure. If they are constant, check the"
                " budget's setting: connection.inflight.bytes for produce_stream,"
                " node.inflight.bytes for produce, fetch.buffer.bytes for fetch, and"
                " subscribe.buffer.bytes for subscribe.",
                ("budget",),
            ),
        ),
    ),
    (
        "Storage",
        (
            MetricInfo(
                "streamlog_fsync_seconds",
                _H,
                "Duration of durable writes, by operation: journal (a journal flush), direct (a"
                " large append to its segment), sync (an fsync of a file) and directory (an fsync"
                " of a directory).",
                "If journal takes more than about 10 ms, the disk is slow or shared, which delays"
                " every acknowledgement. For sync, ten times that is harmless.",
                ("operation",),
            ),
            MetricInfo(
                "streamlog_fsync_failures_total",
                _C,
                "Durable writes that failed, by operation.",
                "Any failure other than a full disk stops the node. Replace the disk.",
                ("operation",),
            ),
            MetricInfo(
                "streamlog_storage_appended_bytes_total",
                _C,
                "Bytes of entries appended on this node, as a leader or as a follower.",
                "Compare it with streamlog_storage_written_bytes_total. Writing twice as much is"
                " normal, and more is overhead.",
            ),
            MetricInfo(
                "streamlog_storage_written_bytes_total",
                _C,
                "Bytes written to disk, by kind of file: journal, segment or checkpoint.",
                "If journal is far above the appended bytes, there are many tiny flushes, and"
                " producers should send larger batches.",
                ("file",),
            ),
            MetricInfo(
                "streamlog_storage_direct_bytes_total",
                _C,
                "Bytes of large appends that went straight to their segments, with only a"
                " reference in the journal.",
                "If it stays 0 although batches are large, they are still smaller than"
                " journal.direct.bytes.",
            ),
            MetricInfo(
                "streamlog_storage_unwritten_bytes",
                _G,
                "Bytes that are in the journal but not yet in their segment files.",
                "If it keeps growing, data arrives faster than the disk can write it, and"
                " producers will get OVERLOADED.",
            ),
            MetricInfo(
                "streamlog_storage_oldest_write_seconds",
                _G,
                "Age of the oldest unfinished durable write, or 0 if there is none.",
                "If it exceeds election.timeout.ms, the disk has stalled, and the node gives up"
                " its leaderships.",
            ),
            MetricInfo(
                "streamlog_journal_flushes_total",
                _C,
                "Durable writes of the journal.",
                "Divide streamlog_journal_frames_total by this to see how many writes share a"
                " flush. A ratio near 1 under load only means that the disk is fast.",
            ),
            MetricInfo(
                "streamlog_journal_frames_total",
                _C,
                "Entries, votes and truncations written to the journal.",
                "See streamlog_journal_flushes_total.",
            ),
            MetricInfo(
                "streamlog_journal_live_bytes",
                _G,
                "Bytes of the journal that no checkpoint covers yet.",
                "Near the limit, checkpoints are falling behind, and producers get OVERLOADED."
                " Raise journal.files, or find out why fsyncs of segments are slow.",
            ),
            MetricInfo(
                "streamlog_journal_limit_bytes",
                _G,
                "Maximum size of the journal, which is journal.files times journal.file.bytes.",
                "A restart replays at most this many bytes.",
            ),
            MetricInfo(
                "streamlog_journal_pending_bytes",
                _G,
                "Bytes waiting for the next journal flush.",
                "If it stays high, flushes are slow. See streamlog_fsync_seconds.",
            ),
            MetricInfo(
                "streamlog_journal_stalls_total",
                _C,
                "Flushes that had to wait for a journal file.",
                "If it grows, raise journal.files or free disk space.",
            ),
            MetricInfo(
                "streamlog_checkpoints_total",
                _C,
                "Checkpoints that were taken.",
                "If there are many per second, the journal is too small for the write rate. Raise"
                " journal.files.",
            ),
            MetricInfo(
                "streamlog_disk_free_bytes",
                _G,
                "Free space on the data directory's disk, including the reserve.",
                "If it approaches streamlog_disk_reserve_bytes, shorten retention or add space.",
            ),
            MetricInfo(
                "streamlog_disk_reserve_bytes",
                _G,
                "Space that disk.reserve.bytes reserves for votes, checkpoints and deletions.",
                "With less free space than this, the node refuses records with DISK_FULL.",
            ),
            MetricInfo(
                "streamlog_topic_disk_bytes",
                _G,
                "Size of the replicas on this node, by topic. The metadata log appears as"
                " (metadata).",
                "To free space, shorten the retention of the largest topics. For a compacted topic,"
                " see streamlog_cleaner_uncleaned_bytes.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_topic_retention_seconds",
                _G,
                "The retention.ms, in seconds, of each topic with a replica on this node. It is"
                " absent if retention is unlimited, or if cleanup.policy is compact.",
                "Compare it with streamlog_group_lag_seconds.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_topic_segments",
                _G,
                "Segment files of the replicas on this node, by topic.",
                "If there are many small segments, segment.bytes or segment.ms is too low for the"
                " topic's write rate.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_topic_replicas",
                _G,
                "Replicas on this node, by topic.",
                "If nodes differ widely, the partitions were placed before some nodes were added.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_segment_files_open",
                _G,
                "Segment files that are open.",
                "If it is at its limit while streamlog_fetch_disk_reads_total grows quickly,"
                " raise open.files.",
            ),
            MetricInfo(
                "streamlog_segment_files_limit",
                _G,
                "Maximum number of open segment files, set by open.files.",
                "See streamlog_segment_files_open.",
            ),
            MetricInfo(
                "streamlog_storage_damaged_ranges",
                _G,
                "Damaged segments, snapshots and histories that were found since the node started"
                " and are not repaired yet.",
                "If it stays above 0 for minutes, no reachable replica has an intact copy. The"
                " event repair_postponed shows each node's answer, and `streamlog cluster status`"
                " names the partitions. A restart only hides the damage until it is read again.",
            ),
            MetricInfo(
                "streamlog_storage_damaged_ranges_found_total",
                _C,
                "Damaged ranges found by reads, repairs and scrubbing.",
                "An occasional one needs no action. If one node finds several, its disk is"
                " failing, so replace it.",
            ),
            MetricInfo(
                "streamlog_storage_damaged_ranges_mended_total",
                _C,
                "Damaged ranges that were repaired from another replica or rewritten.",
                "A range that was found but is neither repaired nor still damaged was deleted"
                " with its part of the log, or replaced by a snapshot install.",
            ),
            MetricInfo(
                "streamlog_scrub_bytes_total",
                _C,
                "Bytes read by scrubbing.",
                "Divide streamlog_topic_disk_bytes by its rate to get the duration of a round. If"
                " that exceeds scrub.interval.ms, raise scrub.bytes.per.second.",
            ),
            MetricInfo(
                "streamlog_scrub_rounds_total",
                _C,
                "Finished rounds of scrubbing, by result: complete (every log was read to its"
                " end, except for damaged ranges) or incomplete.",
                "If no round completes within scrub.interval.ms plus the duration of a round,"
                " corruption in unread data goes unnoticed. The event scrub_interrupted names the"
                " logs and the reasons.",
                ("result",),
            ),
        ),
    ),
    (
        "Tiered storage",
        (
            MetricInfo(
                "streamlog_tier_written_bytes_total",
                _C,
                "Bytes that this node wrote to the object store.",
                "Over time, its rate should match what producers send to the tiered partitions"
                " that the node leads.",
            ),
            MetricInfo(
                "streamlog_tier_read_bytes_total",
                _C,
                "Bytes that this node read from the object store. Each upload is read back once.",
                "If it grows much faster than uploads and consumers explain, raise"
                " remote.cache.bytes.",
            ),
            MetricInfo(
                "streamlog_tier_failed_requests_total",
                _C,
                "Requests to the object store that failed, timed out or returned damaged bytes.",
                "If it keeps growing, run `streamlog doctor`.",
            ),
            MetricInfo(
                "streamlog_tier_cache_bytes",
                _G,
                "The memory that holds data from the object store.",
                "It stays near remote.cache.bytes while old records are read, and drops to 0"
                " afterwards.",
            ),
            MetricInfo(
                "streamlog_tier_remote_bytes",
                _G,
                "The size of the objects of the partitions that this node leads, by topic.",
                "Sum it over all nodes to get a topic's size in the object store.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_tier_due_bytes",
                _G,
                "The size of the segments that this node has yet to upload, by topic.",
                "Every replica keeps this much on its disk beyond the local retention.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_tier_due_seconds",
                _G,
                "The longest time for which a partition that this node leads has had segments to"
                " upload, by topic.",
                "If it keeps growing, the store is slower than the producers, or it is failing.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_tier_failing_replicas",
                _G,
                "Replicas on this node that cannot use the object store, by topic.",
                "`streamlog doctor` shows the cause.",
                TOPIC,
            ),
        ),
    ),
    (
        "Compaction",
        (
            MetricInfo(
                "streamlog_cleaner_passes_total",
                _C,
                "Passes that the cleaner finished. A pass compacts, merges or erases the records of"
                " one replica.",
                "If it grows while streamlog_cleaner_due_seconds does too, the keys may not fit into"
                " cleaner.memory.bytes.",
            ),
            MetricInfo(
                "streamlog_cleaner_read_bytes_total",
                _C,
                "Bytes that the cleaner read. Compressed batches count at their uncompressed size.",
                "If its rate stays at cleaner.bytes.per.second, that setting limits the cleaner.",
            ),
            MetricInfo(
                "streamlog_cleaner_removed_records_total",
                _C,
                "Records that the cleaner removed from the replicas on this node.",
                "If it stays flat although passes finish, keys are rarely written twice, so"
                " compaction frees little space.",
            ),
            MetricInfo(
                "streamlog_cleaner_cleaned_bytes",
                _G,
                "Size of the cleaned records on this node, by topic. Only topics that are cleaned"
                " have series by topic in this section.",
                "In a compacted topic it grows with the number of keys. To shrink it, delete keys"
                " with tombstones.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_cleaner_uncleaned_bytes",
                _G,
                "Size of the segments on this node that are not cleaned yet, including the active"
                " ones, by topic.",
                "It rises and falls. To keep it lower, lower the topic's min.cleanable.dirty.ratio"
                " or segment.bytes.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_cleaner_due_seconds",
                _G,
                "The longest time for which a replica on this node has needed a pass, by topic. It"
                " is 0 if none needs one. Replicas that wait for a transaction are left out.",
                "If it keeps growing, raise cleaner.bytes.per.second or cleaner.memory.bytes."
                " `streamlog doctor` says which.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_cleaner_failing_replicas",
                _G,
                "Replicas on this node whose last pass failed, by topic.",
                "If it is above 0, `streamlog topic describe` says why. Free disk space, or repair"
                " the replica.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_cleaner_unreadable_replicas",
                _G,
                "Replicas on this node that refuse readers of older records until they have caught"
                " up with their compaction, by topic.",
                "If it stays above 0, raise cleaner.bytes.per.second. Those readers wait if"
                " such a replica is the leader.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_cleaner_postponed_seconds",
                _G,
                "The longest time for which this node, as a leader, has been unable to order a"
                " cleaning, by topic.",
                "If it keeps growing, a queue holds the records back or the time is uncertain."
                " `streamlog topic describe` says which.",
                TOPIC,
            ),
        ),
    ),
    (
        "Replication",
        (
            MetricInfo(
                "streamlog_partitions",
                _G,
                "Replicas on this node, by state: led (this node leads), followed (another live"
                " node leads), without_leader (no live leader is known) or failed (stopped by an"
                " error).",
                "If without_leader lasts longer than an election, which takes a few seconds, a"
                " majority is down or unreachable. For failed, read the errors in the node's log,"
                " then restart the node.",
                ("state",),
            ),
            MetricInfo(
                "streamlog_partitions_under_replicated",
                _G,
                "Partitions led by this node that have a replica that is down, empty or far"
                " behind.",
                "If it is above 0, one more failure may make them unavailable. Find the node with"
                " streamlog_replication_peer_connected and streamlog_replication_lag_records.",
            ),
            MetricInfo(
                "streamlog_partitions_not_caught_up",
                _G,
                "Replicas on this node that have not caught up, by reason: behind, unheard (the"
                " leader has not reported its position yet), installing (receiving a snapshot),"
                " missing (not created yet) or lost (gone, or its journal is damaged).",
                "No action is needed while behind and installing decrease. If lost is above 0,"
                " the disk has lost data.",
                ("reason",),
            ),
            MetricInfo(
                "streamlog_replication_lag_records",
                _G,
                "Offsets by which each other node's replicas lag behind the partitions that this"
                " node leads.",
                "If it grows, that node or the network to it is too slow.",
                NODE,
            ),
            MetricInfo(
                "streamlog_replication_partition_lag_records",
                _G,
                "Lag of the slowest replica of each partition that this node leads. Only the 50"
                " worst partitions are shown.",
                "See streamlog_replication_lag_records.",
                ("topic", "partition"),
            ),
            MetricInfo(
                "streamlog_replication_own_lag_records",
                _G,
                "Committed offsets that this node's replicas have not yet received from their"
                " leaders.",
                "If it grows, this node is too slow. Compare its fsync times with those of other"
                " nodes.",
            ),
            MetricInfo(
                "streamlog_replication_peer_connected",
                _G,
                "1 while the control stream to the other node is connected. In a large cluster,"
                " only the nodes that this node exchanges heartbeats with are listed.",
                "If it is 0, the other node is down, is unreachable, or refuses this node. Its"
                " log gives the reason for a refusal.",
                NODE,
            ),
            MetricInfo(
                "streamlog_replication_queue_bytes",
                _G,
                "Bytes of entries waiting to be sent to the other node.",
                "If it stays high, that node or the network to it is too slow.",
                NODE,
            ),
            MetricInfo(
                "streamlog_elections_started_total",
                _C,
                "Elections that this node started because it received nothing from a leader.",
                "If it grows although no node failed, the network or an overloaded machine is"
                " losing heartbeats. Check streamlog_event_loop_lag_seconds, or raise"
                " election.timeout.ms.",
            ),
            MetricInfo(
                "streamlog_elections_won_total",
                _C,
                "Leaderships that this node gained, including transfers.",
                "See streamlog_elections_started_total.",
            ),
            MetricInfo(
                "streamlog_leaderships_lost_total",
                _C,
                "Leaderships that this node lost, including transfers.",
                "See streamlog_elections_started_total.",
            ),
            MetricInfo(
                "streamlog_replication_installs_total",
                _C,
                "Logs on this node that were replaced by a copy of the leader's log.",
                "If it grows in normal operation, retention or the cleaner is deleting records"
                " that slow replicas still need.",
            ),
            MetricInfo(
                "streamlog_replication_copied_bytes_total",
                _C,
                "Bytes that this node copied to new replicas on other nodes before they became"
                " voters.",
                "move.bytes.per.second limits its rate. If it stays flat while partitions move,"
                " `streamlog partition moves` shows what they are waiting for.",
            ),
            MetricInfo(
                "streamlog_replication_dropped_messages_total",
                _C,
                "Raft messages that were dropped because their replica is not on this node.",
                "A few are normal when topics are created or deleted. A steady rate means that"
                " nodes disagree about the metadata.",
            ),
        ),
    ),
    (
        "Consumer groups",
        (
            MetricInfo(
                "streamlog_groups",
                _G,
                "Consumer groups that this node coordinates, by phase: empty, stable or"
                " reconciling. This metric, the lag and the alarms are updated every"
                " groups.survey.ms.",
                "If a group is reconciling for longer than a rebalance takes, `streamlog group"
                " describe` names the members that have not released their partitions.",
                ("phase",),
            ),
            MetricInfo(
                "streamlog_groups_members",
                _G,
                "Members of all consumer groups that this node coordinates.",
                "If it drops unexpectedly, see streamlog_groups_rebalances_total.",
            ),
            MetricInfo(
                "streamlog_groups_commits_total",
                _C,
                "Successful offset commits and resets in the consumer groups that this node"
                " coordinates.",
                "If one group commits hundreds of times per second, its members should commit"
                " less often.",
            ),
            MetricInfo(
                "streamlog_groups_committed_positions_total",
                _C,
                "Partition offsets stored by commits and resets.",
                "See streamlog_groups_commits_total.",
            ),
            MetricInfo(
                "streamlog_groups_rebalances_total",
                _C,
                "Rebalances of consumer groups, by cause: member_joined, member_returned,"
                " subscription_changed, member_left, session_expired, rebalance_timed_out,"
                " no_progress, topics_changed or offsets_reset.",
                "If session_expired or rebalance_timed_out grows, members are slow, unreachable,"
                " or being killed instead of stopped gracefully.",
                ("cause",),
            ),
            MetricInfo(
                "streamlog_groups_members_stalled",
                _G,
                "Live members that own partitions but have processed nothing for longer than"
                " groups.alarm.no.progress.ms.",
                "If it is above 0, `streamlog group describe` names them. Check what their"
                " handlers are waiting for. Set groups.no.progress.ms to remove such members"
                " automatically.",
            ),
            MetricInfo(
                "streamlog_groups_partitions_unowned",
                _G,
                "Subscribed partitions that have had no owner in their consumer group for longer"
                " than groups.alarm.unowned.ms.",
                "If it is above 0, no member reads these partitions. `streamlog group describe`"
                " shows which member blocks the rebalance.",
            ),
            MetricInfo(
                "streamlog_groups_positions_unmeasured",
                _G,
                "Committed offsets whose lag is unknown, because their leaders did not answer or"
                " because this node has more than 20,000.",
                "While it is above 0, the lag metrics are too low. Check streamlog_partitions for"
                " partitions without a leader.",
            ),
            MetricInfo(
                "streamlog_groups_survey_age_seconds",
                _G,
                "Time since the consumer group metrics were last updated.",
                "If it is many times groups.survey.ms, the node is overloaded.",
            ),
            MetricInfo(
                "streamlog_group_members",
                _G,
                "Members of each consumer group. Only the 500 groups with the most lag are shown.",
                "If it is lower than the number of consumers that you run, some are down or use"
                " another group name.",
                GROUP,
            ),
            MetricInfo(
                "streamlog_group_total_lag_records",
                _G,
                "A consumer group's unread offsets, summed over the partitions in which it has a"
                " committed offset. With dense offsets and without compaction, each is a record."
                " Only the 500 groups with the most lag are shown.",
                "If it grows, the members cannot keep up with the producers. Add members, up to"
                " the number of partitions.",
                GROUP,
            ),
            MetricInfo(
                "streamlog_group_longest_lag_seconds",
                _G,
                "Age of a consumer group's oldest unread record, by its timestamp. Only the 500"
                " groups with the most lag are shown.",
                "If it approaches the topic's retention.ms, records will be deleted before they"
                " are read.",
                GROUP,
            ),
            MetricInfo(
                "streamlog_group_lag_records",
                _G,
                "A consumer group's unread offsets in one partition. Only the 500 partitions with"
                " the most lag are shown.",
                "If it is high in only one partition, one key has most of the records or the"
                " partition's owner is slow.",
                ("group", "topic", "partition"),
            ),
            MetricInfo(
                "streamlog_group_lag_seconds",
                _G,
                "Age of a consumer group's oldest unread record in one partition. Only the 500"
                " partitions with the most lag are shown.",
                "If it is high although few records are unread, the partition's owner has"
                " stalled. See streamlog_groups_members_stalled.",
                ("group", "topic", "partition"),
            ),
        ),
    ),
    (
        "Queues",
        (
            MetricInfo(
                "streamlog_queues",
                _G,
                "Queues that this node coordinates. The other queue metrics cover the"
                f" {QUEUES_SHOWN} with the most open messages. Their counters start when the queue"
                " is created and survive a change of coordinator.",
                f"If there are more than {QUEUES_SHOWN}, use `streamlog queue list` to see them"
                " all.",
            ),
            MetricInfo(
                "streamlog_queue_open_messages",
                _G,
                "Messages that a queue has read from its topics and not finished with.",
                "At max.open, the queue stops reading. Check their states in"
                " streamlog_queue_messages.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_messages",
                _G,
                "A queue's open messages, by state: ready, leased, delayed or dead (not yet"
                " stored as a dead letter).",
                "If many are ready, add workers. If many are delayed, handlers are failing. If"
                " many are dead, run `streamlog queue describe`.",
                ("queue", "state"),
            ),
            MetricInfo(
                "streamlog_queue_unread_records",
                _G,
                "Offsets that a queue has not read yet. Each is a further message, unless the queue"
                " has filters, or a topic is compacted or has no dense offsets. The value is about"
                " 2 s old.",
                "If it grows, add workers before retention deletes the records.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_backlog_messages",
                _G,
                "All messages of a queue that are ready, leased, delayed or unread. It is an upper"
                " bound if the queue has a filter, a compacted topic or aborted records.",
                "If it grows, add workers.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_retention_used_ratio",
                _G,
                "The share of its topic's retention, by age or by size, that a queue's oldest message"
                " has used up. It is 0 for a queue that holds retention back.",
                "At 1 or above, retention may delete undelivered messages. Add workers, or set"
                " hold.retention.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_problems",
                _G,
                "The number of reasons why a queue cannot deliver messages or store dead letters.",
                "If it is above 0, `streamlog queue describe` lists the reasons.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_oldest_age_seconds",
                _G,
                "Age of a queue's oldest open message, by its timestamp.",
                "If it is high although there are few messages, one message keeps failing or its"
                " worker hangs.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_paused",
                _G,
                "1 while a queue is paused by its setting or by its circuit breaker.",
                "`streamlog queue describe` says why.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_acknowledged_total",
                _C,
                "Messages that workers acknowledged.",
                "If it stays flat while messages are ready, no worker is running.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_redeliveries_total",
                _C,
                "Deliveries of messages that had been delivered before.",
                "If it grows, handlers are failing or take longer than lease.ms.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_dead_letters_total",
                _C,
                "Messages that were stored as dead letters.",
                "If it grows, `streamlog queue dlq list` shows their errors.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_expired_total",
                _C,
                "Messages that were skipped because they had expired. Expired messages that"
                " became dead letters count as dead letters instead.",
                "If it grows, add workers.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_deleted_total",
                _C,
                "Offsets that were deleted from a topic before the queue had finished with them.",
                "It includes the messages that compaction or an erasure removed on purpose.",
                QUEUE,
            ),
            MetricInfo(
                "streamlog_queue_lost_total",
                _C,
                "The deleted offsets of a queue, without those that compaction or an erasure removed.",
                "If it grows, messages are being lost. Raise the topic's retention.ms, or add"
                " workers.",
                QUEUE,
            ),
        ),
    ),
    (
        "Transactions",
        (
            MetricInfo(
                "streamlog_transaction_oldest_open_seconds",
                _G,
                "How long the oldest open transaction has held up the committed readers of a"
                " partition that this node leads, or 0 if none is open.",
                "If it reaches minutes, `streamlog doctor` names the transactional id, and the"
                " command that aborts it.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_transactions_active",
                _G,
                "Transactions that are running or ending at this node's coordinators.",
                "`streamlog transaction list` shows them.",
            ),
            MetricInfo(
                "streamlog_transactions_committed_total",
                _C,
                "Transactions that this node's coordinators have committed. A new coordinator"
                " counts one again if it has to finish it.",
                "If it stops growing, look at the transactional producers.",
            ),
            MetricInfo(
                "streamlog_transactions_aborted_total",
                _C,
                "Transactions that this node's coordinators have aborted, for any reason.",
                "If it grows about as fast as the commits, look at the producers' errors.",
            ),
            MetricInfo(
                "streamlog_transactions_timed_out_total",
                _C,
                "Transactions that were aborted because of their timeout, or by an operator. They"
                " are counted as aborted too.",
                "Each has held readers up. The event transaction_interrupted names its"
                " transactional id.",
            ),
            MetricInfo(
                "streamlog_transactions_aborted_used_ratio",
                _G,
                "The aborted transactions that the cleaner has not removed yet, divided by their"
                " limit, in the fullest partition that this node leads.",
                "Up to about 0.2 is normal. At 1, no transaction can begin in the partition. `streamlog"
                " topic describe` says what delays the cleaner.",
                TOPIC,
            ),
            MetricInfo(
                "streamlog_transactional_ids",
                _G,
                "Transactional ids that this node's coordinators remember.",
                "If it keeps growing, producers probably use a new id at each start.",
            ),
            MetricInfo(
                "streamlog_transactional_ids_used_ratio",
                _G,
                "The transactional ids of this node's fullest coordinator, divided by its limit.",
                "At 1, new ids are refused, and one user's are refused a little earlier. Reuse"
                " ids, or lower transactional.id.expiration.ms.",
            ),
        ),
    ),
    (
        "MQTT",
        (
            MetricInfo(
                "streamlog_mqtt_sessions",
                _G,
                "Sessions of connected and offline clients. Each node reports the metrics of MQTT"
                " for the partitions of __sessions and __messaging that it leads.",
                "If it keeps growing, clients with persistent sessions use changing client ids.",
            ),
            MetricInfo(
                "streamlog_mqtt_full_sessions",
                _G,
                "Sessions and shared subscriptions that are at least 80% full.",
                "A full one refuses or drops new messages. Connect its client, or delete the session.",
            ),
            MetricInfo(
                "streamlog_mqtt_retained_messages",
                _G,
                "Retained messages in all virtual hosts.",
                "If it keeps growing, clients retain messages on topics that they use only once.",
            ),
            MetricInfo(
                "streamlog_mqtt_stuck_destinations",
                _G,
                "Topics, queues and partitions of sessions that have kept MQTT messages waiting for 10 s.",
                "Look for partitions without a leader, and for full disks.",
            ),
            MetricInfo(
                "streamlog_mqtt_used_ratio",
                _G,
                "The used share of each limit: sessions, subscriptions, waiting_bytes,"
                " retained_bytes and unfinished_bytes (of QoS 2 messages).",
                "Before it reaches 1, delete abandoned sessions and retained messages.",
                ("resource",),
            ),
        ),
    ),
    (
        "Exchanges and their queues",
        (
            MetricInfo(
                "streamlog_messaging_connections",
                _G,
                "Connections of AMQP, MQTT, STOMP, Redis, NATS and Service Bus clients to the virtual hosts on this node.",
                "If it keeps growing, an application does not close its connections.",
            ),
            MetricInfo(
                "streamlog_messaging_protocol_connections",
                _G,
                "Those connections, for each protocol and version that has any.",
                "If it drops, check the listener and the logins of that protocol.",
                ("protocol",),
            ),
            MetricInfo(
                "streamlog_messaging_blocked_connections",
                _G,
                "Connections that may not publish at the moment.",
                "If it stays above 0, the node is cut off, storing is slow, or a user has"
                " reached its quota.",
            ),
            MetricInfo(
                "streamlog_messaging_channels",
                _G,
                "Open channels of those connections.",
                "If it keeps growing, an application does not close its channels.",
            ),
            MetricInfo(
                "streamlog_messaging_consumers",
                _G,
                "Consumers on those channels.",
                "If it drops, check that the workers are running.",
            ),
            MetricInfo(
                "streamlog_messaging_messages_total",
                _C,
                "Messages by what has happened to them on this node: published, unroutable,"
                " refused, delivered, acknowledged, requeued, rejected, expired (also with its MQTT"
                " session), maxlen (over a queue's length limit), delivery_limit, dropped (for a full MQTT session) or"
                " skipped (for a slow or unreachable subscriber that does not acknowledge).",
                "Unroutable messages matched no binding. For refused ones, the log event"
                " messages_refused gives the reason.",
                ("outcome",),
            ),
            MetricInfo(
                "streamlog_messaging_unstored_bytes",
                _G,
                "Memory of published messages that are not stored yet.",
                "At 128 MiB, publishers wait. Look for slow disks and for partitions without a"
                " leader.",
            ),
            MetricInfo(
                "streamlog_messaging_transient_bytes",
                _G,
                "Memory of the messages in this node's transient queues.",
                "If it grows, the consumer of an exclusive or auto-delete queue is too slow.",
            ),
            MetricInfo(
                "streamlog_messaging_transient_limit_bytes",
                _G,
                "The limit of streamlog_messaging_transient_bytes.",
                "At the limit, transient queues refuse messages.",
            ),
            MetricInfo(
                "streamlog_messaging_catalog_entries",
                _G,
                "Virtual hosts, exchanges, queues, bindings and internal entries in this node's"
                " copy of the catalog.",
                "If it keeps growing, an application declares queues or bindings and never"
                " deletes them.",
            ),
            MetricInfo(
                "streamlog_messaging_catalog_current",
                _G,
                "1 while this node's copy of the catalog is current. It is absent until the"
                " cluster has a catalog.",
                "At 0, the node routes no messages. Check that it reaches the leader of"
                " __messaging.",
            ),
            MetricInfo(
                "streamlog_messaging_queues_with_problems",
                _G,
                "Queues at this node that cannot start, or cannot forward their dead letters,"
                " delayed messages or records.",
                "Look for a full or missing destination, an owner who has lost a permission,"
                " and an unfinished restore.",
            ),
            MetricInfo(
                "streamlog_messaging_queue_delays",
                _G,
                "1 for a stored queue that only delays messages: it has a message TTL and a"
                " dead-letter exchange, and no consumers.",
                "Waiting messages are normal in such a queue.",
                ("queue",),
            ),
        ),
    ),
    (
        "Schema registry",
        (
            MetricInfo(
                "streamlog_registry_schemas",
                _G,
                "Schemas in the registry. Only the leader of __schemas reports it.",
                "If it keeps growing, a producer probably generates a new schema at each start.",
            ),
            MetricInfo(
                "streamlog_registry_used_ratio",
                _G,
                "The size of the registry divided by its limit. Only the leader of __schemas"
                " reports it.",
                "At 1, new versions are refused. Before that, permanently delete versions that no"
                " stored record uses.",
            ),
        ),
    ),
    (
        "Cluster",
        (
            MetricInfo(
                "streamlog_metadata_applied_offset",
                _G,
                "Offset up to which this node has applied the metadata log.",
                "If it stays lower than on other nodes, this node is not receiving from the"
                " metadata leader.",
            ),
            MetricInfo(
                "streamlog_metadata_commit_offset",
                _G,
                "Offset up to which this node knows the metadata log to be committed.",
                "If it stays above the applied offset, the node cannot apply the metadata. Read"
                " the node's log.",
            ),
            MetricInfo(
                "streamlog_metadata_term",
                _G,
                "Raft term of the metadata, which grows with each change of its leader.",
                "If it grows although no node failed, see streamlog_elections_started_total.",
            ),
            MetricInfo(
                "streamlog_metadata_leader",
                _G,
                "1 on the node that leads the metadata.",
                "The sum over all nodes should be 1. If it stays 0, a majority of the controllers"
                " is down.",
            ),
            MetricInfo(
                "streamlog_cluster_nodes",
                _G,
                "Registered nodes, including this one.",
                "If nodes keep reporting different values, see streamlog_metadata_applied_offset.",
            ),
            MetricInfo(
                "streamlog_cluster_live_nodes",
                _G,
                "Nodes that this node has had contact with within the failure detection time,"
                " including itself. In a large cluster, it relies on the controllers for the nodes"
                " that it exchanges no heartbeats with.",
                "If it is below streamlog_cluster_nodes, some nodes are down or unreachable.",
            ),
            MetricInfo(
                "streamlog_cluster_node_conditions",
                _G,
                "Registered nodes, by the condition that operators set: active, maintenance or"
                " draining.",
                "A node that is in maintenance or draining for days may have been forgotten. See"
                " `streamlog node list`.",
                ("condition",),
            ),
            MetricInfo(
                "streamlog_cluster_moving_partitions",
                _G,
                "Partitions in the cluster that are being moved to other nodes.",
                "If it does not decrease, `streamlog partition moves` shows each move's progress"
                " and whether the partition has a leader.",
            ),
            MetricInfo(
                "streamlog_cluster_topics",
                _G,
                "Topics that this node knows.",
                "If nodes keep reporting different values, see streamlog_metadata_applied_offset.",
            ),
        ),
    ),
)
"""The metrics, grouped under the headings of the reference page."""

METRICS: Final = MappingProxyType(
    {metric.name: metric for _, metrics in SECTIONS for metric in metrics}
)
"""The metrics by name."""
