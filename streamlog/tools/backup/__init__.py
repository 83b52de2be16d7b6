"""Saves a running cluster to an object store, and restores it (ADR 61). It is a client of the cluster.

- `repository` reads and writes the objects at a backup location, and `housekeeping` locks and prunes it.
- `retrying_store` repeats the requests that a busy store has refused.
- `calls` talks to the cluster, whose side is `streamlog.backup`.
- `saving` makes a backup, and `partition_copy` brings the copy of one partition up to a cut.
- `queue_hold` keeps stored queues and the hub from deleting messages meanwhile.
- `verifying` checks a backup.
- `plan` decides what a restore does, and `restoring` does it. `renumbering` gives saved state the new
  topic ids, and `record_removal` removes erased records. `messaging` chooses the exchanges and their queues.
  `backlogs` finds the messages that waited on disk for MQTT subscribers.
"""
