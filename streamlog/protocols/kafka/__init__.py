"""Kafka's wire protocol, served by the same data plane and features as the native API.

- `service` accepts connections, and `connection` runs the requests of each one in order.
- `open_requests` answers Produce requests in order when their batches have committed.
- `handshake` negotiates versions and logs clients in.
- `frames` and `codec` encode and decode the generated `messages`.
- `api` defines what a handler receives and returns.
- `records`, `groups`, `share`, `transactions` and `admin` hold the handlers. They share `errors`,
  `topic_ids` and `authorized_operations`.
- `throttle` applies quotas, and uses `look_ahead` to notice waiting heartbeats.

ADR 30 explains the design, and docs/reference/kafka-compatibility.md lists the differences from Kafka.
"""
