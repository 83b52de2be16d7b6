"""Implements the schema registry, whose state is the one partition of `__schemas` (ADR 59).

A schema has an id, and a subject is a list of versions that each name a schema. The partition's
leader parses a new schema and checks its compatibility off the event loop. It then proposes the
result together with the facts that the check relied on, and starts again if they have changed.

- `service` accepts calls on any node and forwards them to the leader.
- `queries` and `changes` answer them there.
- `parsing` runs `streamlog.schemas` on the worker.
- `decisions` turns calls into records, and `state` applies them. Both are pure, and so is `lookups`.
- `coordinator` runs the state machine on each replica.
- `validation` checks the records of topics against their subjects on every node, and `lookup_cache`
  caches what it asks the leader.

Invariant: what a record does to the state never depends on a parser.
"""
