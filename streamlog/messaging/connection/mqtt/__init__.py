"""Connects one MQTT client to its session, which a hub on any node keeps (ADR 67 and 77).

- `connection` is the interface for the protocol adapter.
- `attachment` finds the hub that keeps the session, and sends the client's operations to it.
- `outbox` sends the messages that the client publishes to the hubs. `direct` gives them straight to
  subscribers on the same node, if nothing must be stored.
- `inbox` holds the messages that wait to be delivered to the client.
"""
