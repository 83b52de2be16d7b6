"""Kafka's APIs for share groups (KIP-932, ADR 40).

A share group is the queue of the same name, and its members are that queue's workers.

- `apis` lists the APIs with their handlers.
- `heartbeat` creates the queue and assigns partitions.
- `sessions` serves fetches. `acquired` encodes their records, and `acknowledgements` settles them.
- `state` holds what a connection knows about its consumer.
- `administration` serves Kafka's tools, with the members that `directory` tracks.
"""
