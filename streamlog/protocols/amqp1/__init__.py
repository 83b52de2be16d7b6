"""Serves AMQP 1.0, the protocol of Qpid JMS, as an adapter on `streamlog.messaging`.

- `values`, `frames` and `sections` are the codec, and `errors` has the error conditions.
- `messages` converts between a message and the core's envelope.
- `connection` runs a connection, and `session` handles the frames of one session.
- `links` has what all links share, and `window` writes a session's frames within its window.
- `publishing`, `consuming` and `transactions` have the three kinds of link.

docs/developers/jms-clients.md lists the differences from ActiveMQ.
"""
