"""Serves AMQP 0-9-1, the protocol of RabbitMQ's clients, as an adapter on `streamlog.messaging`.

- `methods`, `fields` and `content` are the codec, and `errors` has the reply codes.
- `service` serves the listeners, and `shared` has what the connections of a node share.
- `handshake` opens a connection, and `login` checks its credentials.
- `connection` runs a connection. `dispatch` reads its frames, and `output` writes them.
- `client` has what the channels of a connection share.
- `channel` handles the methods of one channel, with `declaring`, `publishing` and `consuming`.

docs/reference/amqp-compatibility.md lists the differences from RabbitMQ.
"""
