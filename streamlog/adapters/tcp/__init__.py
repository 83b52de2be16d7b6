"""Accepts TCP, TLS and WebSocket connections from clients and from other nodes.

- `acceptor` accepts sockets, and limits the handshakes in progress.
- `listener` serves one client protocol, such as Kafka's or MQTT.
- `pool` divides the node's connection limit among the listeners.
- `streams` turns a socket into a stream of bytes or of length-prefixed frames.
- `websocket_upgrade` answers a WebSocket's opening request, and `websocket` carries its messages.
- `lean_tls` is a TLS transport with small buffers, which encrypts large messages on a thread.
- `keepalive` turns on TCP keepalive.
"""
