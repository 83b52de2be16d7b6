"""Saves a running cluster to an object store, and restores it (ADR 61). It is a client of the cluster.

A backup saves a *cut*, which is a consistent snapshot of the cluster's state and of its partitions' end
offsets. A backup's *manifest* lists its *parts*, which are byte ranges of objects in the store. A *chunk*
is a part that holds consecutive batches of one partition.

- `repository` reads and writes the objects at a backup location, and `housekeeping` locks and prunes it.
- `retrying_store` repeats the requests that a busy store has refused.
- `calls` talks to the cluster, whose side is `streamlog.backup`.
- `saving` makes a backup, and `partition_copy` brings the copy of one partition up to a cut.
- `queue_hold` keeps stored queues and the hub from deleting messages meanwhile.
- `following` makes backups continuously, and `verifying` checks a backup.
- `plan` decides what a restore does, and `restoring` does it. `renumbering` gives saved state the new
  topic ids, and `record_removal` removes erased records. `messaging` chooses the exchanges and queues.
  `backlogs` finds the messages that waited on disk for MQTT subscribers.
- `progress` counts the work done, for the status line.
"""
