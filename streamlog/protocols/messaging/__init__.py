"""Provides what every adapter on `streamlog.messaging` needs, whatever its protocol.

- `service` serves a protocol's listeners, and `resources` has what all connections of a node share.
- `connection` runs a connection from its first byte to its end. An adapter subclasses it.
- `login` checks a password, a token or a certificate.
- `output` gathers and writes what a client is sent.
- `live` feeds the output with the messages of live subscriptions.
- `listeners` has the listeners for channels without consumers.
- `headers` renames a client's headers that have a reserved name.
- `transaction` buffers messages and acknowledgements until their commit.
- `errors` has the reasons to end a connection, and `replies` the addresses for replies.
"""
