"""Implements exchanges, bindings and queues for the protocols of message brokers (ADR 66).

A message is routed on the node of its publisher. It travels over a *link* to the *host* of each of
its queues, and over another link to the node of a consumer.

- `session` is the interface for a protocol adapter. It hands out a `channel`, which keeps consumers
  (`subscription`) and has a `publisher`.
- `locks`, `browsing` and `schedules` let a client lock messages, peek at them, and cancel scheduled
  ones. `locked_session` lets it lock a Service Bus message session.
- `definitions` declares and deletes exchanges, queues and bindings. `guard` applies permissions and
  quotas, and writes the audit log.
- `endpoints` declares queues and subscriptions for the protocols that have no declarations.
- `catalog` replicates the definitions to every node, and routes messages.
- `transactions` stores the messages and the acknowledgements of a commit together (ADR 74).
- `writers` stores routed messages in batches. `destinations` keeps the writers of one node.
- `link` is the writer for a queue, and also carries deliveries. `link_transport` carries links between nodes.
- `hosts` runs the queues, and `forwarding` publishes the messages that leave them. `delays` does that
  for the delayed messages of STOMP and JMS.
- `hub` keeps the sessions of MQTT clients, and delivers to them (ADR 67).
- `live` delivers to the subscribers of Redis and NATS, which have no queues (ADR 70).
- `lists` and `streams` implement Redis's lists and streams on queues and topics (ADR 71).
- `flow` applies back pressure to a connection, and `waiting` has helpers for waiting and retrying.
- `core` connects the parts on a node, and `messaging` runs them.
- `v1` is the generated code of the stored and internal messages.
"""
