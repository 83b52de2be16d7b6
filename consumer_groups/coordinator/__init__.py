"""The group coordinator's state machine: its state, decisions, replay, encoding and queries.

- `machine` is the entry point, and lists the commands.
- `membership` decides joins, leaves and revocations. `polling` does that for Kafka's KIP-848
  consumers, and `classic` with `classic_checks` for Kafka's classic protocol.
- `offsets` decides commits, resets and deletions, and `staging` the commits of transactions.
- `draft` collects the records of one decision, `topics` resolves subscriptions, and `checks` validates
  requests.
- `replay` applies records to the `state`, and `queries` reads it.
- `codec` and `columns` serialize records and snapshots.
"""
