"""Serves core NATS, as an adapter on the live subscriptions of `streamlog.messaging`.

- `wire` decodes a client's operations, and defines the errors.
- `messages` converts subjects and headers to the core's envelope and back.
- `connection` runs a connection with its login, and `pubsub` publishes and subscribes for it.

docs/developers/nats-clients.md lists the differences from nats-server.
"""
