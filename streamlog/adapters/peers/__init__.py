"""Implements the protocol between nodes, in which each call has its own TCP or TLS connection.

`frames` defines the bytes, and `protocol` holds what `client` and `server` share. `endpoints`
discovers peer ports, and `trust` identifies nodes by their certificates.
"""
