"""Serves STOMP 1.0, 1.1 and 1.2, as an adapter on `streamlog.messaging`.

- `frames` is the codec, and `messages` converts between headers and the core's envelope.
- `connection` runs a connection, with its heart-beats and receipts.
- `sending` handles a client's messages and transactions, and `subscriptions` the messages for it.

docs/developers/stomp-clients.md lists the differences from RabbitMQ and ActiveMQ.
"""
