"""Implements the protocol between nodes, in which a TCP or TLS connection carries one call at a time.

`frames` defines the bytes, and `protocol` holds what `client_connection` and `server` share.
`client` opens the connections, `endpoints` discovers peer ports, `trust` identifies nodes by their
certificates, and `reuse` lets unary calls follow each other on one connection.
"""
