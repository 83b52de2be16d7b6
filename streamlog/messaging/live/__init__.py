"""Delivers the messages of `amq.topic` to subscribers that have no queue (ADR 70).

A *live subscription* ends with its connection, and gets each message at most once. Nothing is
stored, and a message travels straight from its publisher's node to the nodes of its subscribers.

- `subscriber` is the interface for an adapter, and holds the messages of one connection.
- `routes` keeps a node's subscriptions, and lists them in the catalog.
- `relay` carries messages between nodes, and chooses the members of groups.
"""
