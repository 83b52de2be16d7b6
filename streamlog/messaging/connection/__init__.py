"""Holds what belongs to one client's connection, on the node to which that client is connected.

An adapter gets these objects from its `streamlog.messaging.session`.

- `definitions` declares and deletes exchanges, queues and bindings. `endpoints` declares them for
  the protocols that have no declarations.
- `channel` keeps consumers, each of which is a `subscription`, and has a `publisher`.
- `flow` applies back pressure to the connection.
- `locks`, `browsing` and `schedules` let a client lock messages, peek at them, and cancel scheduled
  ones. `locked_session` lets it lock a Service Bus message session.
- `transaction` collects the messages and the acknowledgements of one commit, and `transaction_parts`
  stores each destination's share of them (ADR 74).
- `mqtt` attaches the connection to its session at a hub (ADR 67).
- `live_subscriber` holds the subscriptions of Redis and NATS, which have no queues (ADR 70).
- `lists` and `streams` implement Redis's lists and streams on queues and topics (ADR 71).
"""
