"""Runs the gRPC server that clients connect to, and enforces its limits on connections.

- `server` serves a node's handlers, and `gateway_server` serves a gateway's. `options` configures both.
- `client` makes a single call to another node's client address.
- `accepted_sockets` finds the connections that gRPC has accepted.
- `connection_limits` closes the connections that exceed a limit.
- `handshake_log` reports failed handshakes in the node's log.
- `stray_kafka_clients` detects Kafka clients that have connected to the gRPC port.
"""
