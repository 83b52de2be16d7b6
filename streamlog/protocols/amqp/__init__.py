"""Serves AMQP 0-9-1, the protocol of RabbitMQ's clients, as an adapter on `streamlog.messaging`.

- `methods`, `fields` and `content` are the codec, and `errors` has the reply codes.
  `common_frames` has the fast paths for messages, acks and deliveries.
- `shared` has what the connections of a node share.
- `handshake` opens a connection, and `login` reads its credentials.
- `connection` runs a connection, and `dispatch` reads its frames.
- `client` has what the channels of a connection share.
- `channel` handles the methods of one channel, with `declaring`, `publishing` and `consuming`.

docs/reference/amqp-compatibility.md lists the differences from RabbitMQ.
"""
