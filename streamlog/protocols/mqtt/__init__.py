"""Serves MQTT 3.1, 3.1.1 and 5, as an adapter on `streamlog.messaging`.

- `packets` and `requests` are the codec, and `errors` has the reason codes.
- `messages` converts between a PUBLISH and the core's envelope.
- `connection` runs a connection, and `answers` encodes and orders what it answers.
  `pings` answers its pings.
- `publishing` handles the messages from a client, and `delivering` the messages for it.

Sessions, subscriptions, wills and retained messages belong to the core.
docs/developers/mqtt-clients.md lists the differences from Mosquitto.
"""
