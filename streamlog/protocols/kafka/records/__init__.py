"""Kafka's APIs for producing and fetching records.

- `apis` lists the APIs with their handlers.
- `produce`, `fetch` and `offsets` serve them, and `leaders` finds their partitions.
- `batches` validates Kafka's record batches, and converts them to and from stored frames.
- `versions` adapts the oldest and newest versions, and `message_sets` converts the old format.
"""
