"""Implements queues, which read topics so that each record is leased and settled on its own.

A queue stores no records. It stores how far it has read, and the positions of its *open* messages,
which are those that it has read and not finished with. Its dispatcher decides in memory. All
decisions since the last commit become one record of `__queues`, and no caller learns of a decision
before that record is committed (ADR 36). The exception is a lease that a committed reservation
covers (ADR 54).

- `queues` connects the parts on a node.
- `service` accepts calls on any node and forwards them to the queue's coordinator.
- `coordinator` runs the queues of one partition of `__queues`.
- `metadata_watch` finds the queues that a change of the cluster's metadata concerns.
- `queue` runs the rounds of one queue, `commits` commits them, and `workers` answers its workers.
- `consumer` serves a Consume stream, and `receivers` keeps the waiting streams and calls in order.
- `local_worker` lets the messaging core work on a queue at its coordinator.
- `recipients` lists the nodes to which that worker passes messages.
- `session_index` indexes a queue's messages by their Service Bus message session.
- `deliveries` adds the records to leases, and `receipts` encodes the tokens that identify leases.
- `inherited_leases` accounts for the leases that the former coordinator did not commit.
- `core` holds the replicated state and the dispatcher, without I/O.
- `intake` reads records from the topics and `rows` turns them into messages or runs.
- `tails` waits for new records on behalf of all queues.
- `filter_index` finds the queues that a record concerns, with the tables of `value_tables`.
- `dead_letters` stores failed messages, and `redrive` redrives or purges them.
- `peek` and `status` report on a queue without changing it.
- `topic_access` reads and writes partitions on any node, and `topics` asks about whole topics.
- `partition_server` answers the calls of `topic_access` at the leader of a partition.
- `allowance` applies the owner's permissions and share of the node.
- `label_secrets` hides passwords in labels.
- `holds` keeps retention from deleting unfinished messages.
- `trim_holds` keeps the settled messages of stored queues while a backup copies them.
- `stream_groups` lets a queue be the consumer group of a Redis stream.
- `schedule` implements scheduled messages.
- `v1` is the generated code of the stored and internal messages.
"""
