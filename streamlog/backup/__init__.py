"""Implements a node's part of backup and restore (ADR 61). `streamlog.tools.backup` is its client.

- `cuts` chooses a consistent moment of the cluster, and `sources` hands out the state at that moment.
- `frames` reads and restores the records of one partition.
- `restoring` stores offsets, queues, scheduled messages and schemas at their coordinators.
- `features` says which cluster version that state needs.
- `messaging` saves and restores the messaging catalog.
- `erasures` remembers erased keys, so that a restore can erase them again.
- `service` connects these to BackupService.

Nodes never contact the place where backups are stored.
"""
