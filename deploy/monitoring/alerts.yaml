# Alerting rules for Prometheus. This file is generated, so edit a copy.
groups:
  - name: streamlog-critical
    rules:
      - alert: StreamlogNodeDown
        expr: 'up{job=~".*streamlog.*"} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus cannot scrape {{ $labels.instance }}.'
          description: 'If the node has stopped, read the end of its log and start it. If it is running, check operations.bind and the network.'
      - alert: StreamlogNoNodeScraped
        expr: 'absent(up{job=~".*streamlog.*"})'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus scrapes no streamlog node, so no other alert can fire.'
          description: 'Scrape the nodes in a job with streamlog in its name.'
      - alert: StreamlogNodeFailed
        expr: 'streamlog_node_healthy == 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has failed and cannot continue.'
          description: 'Read the event `node_failed` in its log. Replace the disk if the event names it.'
      - alert: StreamlogNodesCutOff
        expr: 'max by (job) (streamlog_cluster_nodes - streamlog_cluster_live_nodes) > 0'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Some nodes of {{ $labels.job }} cannot reach each other.'
          description: '`streamlog cluster status` names them. If all are running, check the network between them.'
      - alert: StreamlogNoMetadataLeader
        expr: 'sum by (job) (streamlog_metadata_leader) != 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.job }} does not have exactly one metadata leader, so topics and users cannot be changed.'
          description: 'Start a majority of the controllers. If there are two leaders, the Prometheus job scrapes two clusters.'
      - alert: StreamlogPartitionsWithoutLeader
        expr: 'max by (job) (streamlog_partitions{state="without_leader"}) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Some partitions of {{ $labels.job }} have no leader and cannot be written or read.'
          description: 'A majority of their replicas is down or unreachable. Start the nodes that `streamlog cluster status` names.'
      - alert: StreamlogReplicasFailed
        expr: 'streamlog_partitions{state="failed"} > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Replicas on {{ $labels.instance }} have stopped because of damaged data or a bug.'
          description: 'Read the errors in the node''s log, then restart the node.'
      - alert: StreamlogDiskAlmostFull
        expr: 'streamlog_disk_free_bytes < 2 * streamlog_disk_reserve_bytes'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is almost full, so the node refuses records or soon will.'
          description: 'Add space, or shorten the retention of the largest topics.'
      - alert: StreamlogQueueLosesMessages
        expr: 'max by (job, queue) (increase(streamlog_queue_lost_total[15m])) > 0'
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: 'Messages of the queue {{ $labels.queue }} were deleted before they were processed.'
          description: 'Raise the retention of its topics, and add workers.'
      - alert: StreamlogMessagingCatalogStale
        expr: 'streamlog_messaging_catalog_current == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot reach the messaging catalog, so its AMQP, MQTT, STOMP, Redis, NATS and Service Bus clients cannot publish.'
          description: 'Check the node''s network, and that `__messaging` has a leader.'
  - name: streamlog-warning
    rules:
      - alert: StreamlogNodeNotReady
        expr: 'streamlog_node_ready == 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is not ready.'
          description: 'Its /readyz lists the reasons. Do not restart another node until it is ready.'
      - alert: StreamlogNodeProblem
        expr: 'streamlog_node_problems > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has the problem {{ $labels.problem }}.'
          description: '`streamlog cluster status` says what to do.'
      - alert: StreamlogNodeRestartsOften
        expr: 'resets(streamlog_node_uptime_seconds[1h]) > 3'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} restarted more than three times in an hour.'
          description: 'Read the service manager''s log to see why it exits, and check for a memory limit.'
      - alert: StreamlogNodeLeftOutOfService
        expr: 'max by (job, condition) (streamlog_cluster_node_conditions{condition!="active"}) > 0'
        for: 1440m
        labels: {severity: warning}
        annotations:
          summary: 'A node of {{ $labels.job }} has had the condition {{ $labels.condition }} for a day.'
          description: 'Find it with `streamlog node list`, then return it to service or remove it.'
      - alert: StreamlogUnderReplicated
        expr: 'sum by (job) (streamlog_partitions_under_replicated) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Replicas in {{ $labels.job }} are down or far behind, so one more failure may make partitions unavailable.'
          description: '`streamlog cluster status` names the node.'
      - alert: StreamlogElectionsFrequent
        expr: 'sum_over_time((increase(streamlog_elections_started_total[5m]) > bool 0)[1h:5m]) > 4'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} started elections in more than four of the last twelve five-minute periods.'
          description: 'Heartbeats are being lost. Check the network and the load, or raise election.timeout.ms.'
      - alert: StreamlogMovesStalled
        expr: 'max by (job) (streamlog_cluster_moving_partitions) > 0 and sum by (job) (rate(streamlog_replication_copied_bytes_total[5m])) == 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Partitions of {{ $labels.job }} are being moved, but no data is being copied.'
          description: '`streamlog partition moves` shows what they are waiting for.'
      - alert: StreamlogDataDamaged
        expr: 'streamlog_storage_damaged_ranges > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Damaged data on {{ $labels.instance }} is not being repaired.'
          description: '`streamlog cluster status` names the partitions. Start the nodes that hold their other replicas. If there are none, `streamlog doctor` says what to do.'
      - alert: StreamlogDiskFailing
        expr: 'increase(streamlog_storage_damaged_ranges_found_total[1d]) > 3'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} found damaged data several times in a day.'
          description: 'Replace its disk.'
      - alert: StreamlogDiskFillingUp
        expr: 'predict_linear(streamlog_disk_free_bytes[6h], 86400) < streamlog_disk_reserve_bytes'
        for: 60m
        labels: {severity: warning}
        annotations:
          summary: 'At the rate of the last six hours, the disk of {{ $labels.instance }} will be full within a day.'
          description: 'Add space, or shorten the retention of the largest topics. A compacted topic shrinks at its next compaction, which needs free space itself.'
      - alert: StreamlogCleanerFailing
        expr: 'streamlog_cleaner_failing_replicas > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The cleaner on {{ $labels.instance }} keeps failing on {{ $labels.topic }}, so that topic grows.'
          description: '`streamlog doctor` names the partition and the cause. Free disk space, or repair the replica.'
      - alert: StreamlogCleanerStuck
        expr: 'max by (job, instance) (streamlog_cleaner_due_seconds unless streamlog_cleaner_failing_replicas > 0) > 300 and on (job, instance) rate(streamlog_cleaner_read_bytes_total[5m]) == 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The cleaner on {{ $labels.instance }} has work to do, but reads nothing.'
          description: 'Check the node''s disk. If it works, create a debug bundle and restart the node.'
      - alert: StreamlogCleanerBehind
        expr: 'streamlog_cleaner_due_seconds > 1800 unless streamlog_cleaner_failing_replicas > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'A cleaning of {{ $labels.topic }} on {{ $labels.instance }} has been due for more than 30 minutes.'
          description: 'Raise cleaner.bytes.per.second or cleaner.memory.bytes. `streamlog doctor` says which.'
      - alert: StreamlogObjectStoreFailing
        expr: 'streamlog_tier_failing_replicas > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot use the object store for {{ $labels.topic }}.'
          description: 'Run `streamlog doctor`, which shows the cause. The disks fill up meanwhile.'
      - alert: StreamlogUploadsBehind
        expr: 'streamlog_tier_due_seconds > 1800 unless streamlog_tier_failing_replicas > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'The uploads of {{ $labels.topic }} on {{ $labels.instance }} have been behind for more than 30 minutes.'
          description: 'Check the load of the object store, and the network to it.'
      - alert: StreamlogCompactionBlocksReaders
        expr: 'streamlog_cleaner_unreadable_replicas > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Replicas of {{ $labels.topic }} on {{ $labels.instance }} refuse readers of older records until they have caught up with their compaction.'
          description: 'Raise cleaner.bytes.per.second. If `streamlog doctor` reports one as the leader, put the node into maintenance, so that another replica leads.'
      - alert: StreamlogCompactionPostponed
        expr: 'max by (job, topic) (streamlog_cleaner_postponed_seconds) > 1800'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'No cleaning of {{ $labels.topic }} could be ordered for more than 30 minutes, so that topic grows.'
          description: '`streamlog topic describe` says why. Add workers to the queue that holds the records back, or synchronize the clocks.'
      - alert: StreamlogFsyncSlow
        expr: 'histogram_quantile(0.99, rate(streamlog_fsync_seconds_bucket{operation="journal"}[5m])) > 0.064'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Slow fsyncs on {{ $labels.instance }} are delaying acknowledgements.'
          description: 'Give the node a faster disk, or a disk that it does not share.'
      - alert: StreamlogJournalAlmostFull
        expr: 'streamlog_journal_live_bytes > 0.7 * streamlog_journal_limit_bytes'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Checkpoints on {{ $labels.instance }} are falling behind, so the node will soon refuse records.'
          description: 'Raise journal.files, or find out why the node''s disk is slow.'
      - alert: StreamlogEventLoopSlow
        expr: 'histogram_quantile(0.99, rate(streamlog_event_loop_lag_seconds_bucket[5m])) > 0.128'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has more work than one CPU core can handle.'
          description: 'Give the node a dedicated core, or move partitions to other nodes.'
      - alert: StreamlogRequestsFail
        expr: 'sum by (job, instance, reason) (rate(streamlog_node_errors_total{reason=~"OVERLOADED|DISK_FULL|INTERNAL_ERROR"}[5m])) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} keeps refusing clients with {{ $labels.reason }}.'
          description: 'For INTERNAL_ERROR, read the node''s log. For DISK_FULL, free disk space. For OVERLOADED, reduce the load.'
      - alert: StreamlogConnectionsNearLimit
        expr: 'streamlog_connections_open / (streamlog_connections_limit > 0) > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} will soon refuse connections.'
          description: 'Raise its limit on open files, or find the clients that connect for each call.'
      - alert: StreamlogClockOff
        expr: 'abs(streamlog_node_clock_ahead_seconds) > 1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The clock of {{ $labels.instance }} differs from the other nodes'' clocks by more than a second.'
          description: 'Check NTP on that machine.'
      - alert: StreamlogRetentionStopped
        expr: 'streamlog_node_clock_certain == 0'
        for: 120m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot confirm the time, so it neither deletes by age nor orders compactions, and its disk is filling up.'
          description: 'Synchronize the clocks, and start the nodes that are down.'
      - alert: StreamlogCertificateExpires
        expr: 'streamlog_certificate_expiry_timestamp_seconds - time() < 14 * 86400 and streamlog_certificate_renewal_due == 1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A certificate of {{ $labels.instance }} expires within 14 days.'
          description: 'Run `streamlog certs renew` and copy the files to the nodes. No restart is needed.'
      - alert: StreamlogLoginsFail
        expr: 'sum by (job) (increase(streamlog_logins_failed_total[10m])) > 20'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'More than 20 logins to {{ $labels.job }} failed in ten minutes.'
          description: 'The event `login_refused` in the audit log names the user and the address. A client may have an old password, or someone may be guessing passwords.'
      - alert: StreamlogTransactionHoldsReaders
        expr: 'max by (job, topic) (streamlog_transaction_oldest_open_seconds) > 300'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'A transaction has held up the committed readers of {{ $labels.topic }} for more than five minutes.'
          description: '`streamlog doctor` names its transactional id. Restart its producer, or run `streamlog transaction abort`.'
      - alert: StreamlogAbortedTransactionsNearLimit
        expr: 'max by (job, topic) (streamlog_transactions_aborted_used_ratio) > 0.5'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A partition of {{ $labels.topic }} is nearing its limit of aborted transactions, at which no transaction can begin there.'
          description: '`streamlog topic describe` says what delays the cleaner, which removes them.'
      - alert: StreamlogTransactionalIdsNearLimit
        expr: 'max by (job) (streamlog_transactional_ids_used_ratio) > 0.5'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'A coordinator of {{ $labels.job }} has used more than half of its limit of transactional ids.'
          description: '`streamlog transaction list --all` shows them. Let producers reuse their ids, or lower transactional.id.expiration.ms.'
      - alert: StreamlogGroupLagNearRetention
        expr: 'max by (job, group, topic) (streamlog_group_lag_seconds) > on (job, topic) group_left max by (job, topic) (streamlog_topic_retention_seconds) / 2'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The consumer group {{ $labels.group }} lags by more than half the retention of {{ $labels.topic }}, so records may be deleted unread.'
          description: 'Start or add members, or raise retention.ms. Delete the group if it is no longer needed.'
      - alert: StreamlogGroupMembersStalled
        expr: 'sum by (job) (streamlog_groups_members_stalled) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Consumers of {{ $labels.job }} have stopped making progress but still own partitions.'
          description: '`streamlog group describe` names them. Check what their handlers are waiting for.'
      - alert: StreamlogGroupPartitionsUnowned
        expr: 'sum by (job) (streamlog_groups_partitions_unowned) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Consumer groups of {{ $labels.job }} subscribe to partitions that no member reads.'
          description: '`streamlog group describe` shows which member blocks the rebalance.'
      - alert: StreamlogQueueNotWorked
        expr: 'max by (job, queue) (streamlog_queue_messages{state="ready"}) > 0 and max by (job, queue) (rate(streamlog_queue_acknowledged_total[5m])) == 0 unless on (job, queue) streamlog_messaging_queue_delays'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Messages are waiting in the queue {{ $labels.queue }}, but none are being acknowledged.'
          description: 'Start workers. `streamlog queue describe` says whether it is paused, and why.'
      - alert: StreamlogQueueNearRetention
        expr: 'max by (job, queue) (streamlog_queue_retention_used_ratio) > 0.5'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Retention will soon delete messages that the queue {{ $labels.queue }} has not delivered.'
          description: 'Add workers. Until they have caught up, set `hold.retention=true` on the queue.'
      - alert: StreamlogQueueProblem
        expr: 'max by (job, queue) (streamlog_queue_problems) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The queue {{ $labels.queue }} cannot deliver some messages, or cannot store its dead letters.'
          description: '`streamlog queue describe` says why.'
      - alert: StreamlogQueueDeadLetters
        expr: 'max by (job, queue) (increase(streamlog_queue_dead_letters_total[1h])) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'The queue {{ $labels.queue }} has new dead letters.'
          description: '`streamlog queue dlq list` shows their errors. Fix the cause, then redrive them.'
      - alert: StreamlogPublishersBlocked
        expr: 'streamlog_messaging_blocked_connections > 0 and on (job, instance) rate(streamlog_messaging_messages_total{outcome="published"}[5m]) == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'AMQP, MQTT, STOMP, Redis, NATS or Service Bus connections to {{ $labels.instance }} are blocked, and nothing is being published.'
          description: 'Look for partitions without a leader, and for a slow disk.'
      - alert: StreamlogMessagesRefused
        expr: 'increase(streamlog_messaging_messages_total{outcome="refused"}[15m]) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'Queues or topics have refused messages that were published at {{ $labels.instance }}.'
          description: 'The log event `messages_refused` says why. Publishers without confirms lose these messages.'
      - alert: StreamlogTransientQueuesNearLimit
        expr: 'streamlog_messaging_transient_bytes / streamlog_messaging_transient_limit_bytes > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The transient queues of {{ $labels.instance }} have nearly used up their memory.'
          description: 'Find the slow consumer, or give its queue a length limit.'
      - alert: StreamlogMqttMessagesDropped
        expr: 'increase(streamlog_messaging_messages_total{outcome="dropped"}[15m]) > 0'
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: 'MQTT sessions in {{ $labels.job }} have dropped QoS 1 or 2 messages for lack of room.'
          description: 'The log event `subscriber_messages_dropped` names them.'
      - alert: StreamlogMqttSessionsNearlyFull
        expr: 'streamlog_mqtt_full_sessions > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'MQTT sessions in {{ $labels.job }} are nearly full.'
          description: '`streamlog mqtt session list --full` names them. Connect their clients, or delete them.'
      - alert: StreamlogMqttNearLimit
        expr: 'streamlog_mqtt_used_ratio > 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'MQTT clients in {{ $labels.job }} have nearly reached the limit on {{ $labels.resource }}.'
          description: 'Delete abandoned sessions, and retained messages that nobody needs.'
      - alert: StreamlogMqttForwardingStuck
        expr: 'streamlog_mqtt_stuck_destinations > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Topics or queues in {{ $labels.job }} do not store QoS 2 messages and wills.'
          description: '`streamlog doctor` names them. Look for partitions without a leader, and for full disks.'
      - alert: StreamlogMessagingQueueProblem
        expr: 'streamlog_messaging_queues_with_problems > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Queues at {{ $labels.instance }} cannot start, or cannot forward their messages.'
          description: 'Look for a full or missing destination, an owner who has lost a permission, and an unfinished restore.'
