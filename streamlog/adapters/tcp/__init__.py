"""Accepts TCP, TLS and WebSocket connections from clients and from other nodes."""
