"""Moves the old records of tiered topics to the object store, and deletes them there (ADR 65).

| module | what it does |
|---|---|
| `service` | Schedules the work of a node's replicas, and describes their state. |
| `replica` | Does one replica's next piece of work, and frees its disk. |
| `plan` | Decides which segments move, and describes the tier to retention. It does no I/O. |
| `change` | Writes objects and a new catalog, and commits them. Only a leader does that. |
| `garbage` | Deletes the objects that no catalog can list any more, and those of deleted topics. |

`streamlog/storage/tier` has the formats, and serves readers.
"""
