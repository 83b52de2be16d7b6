"""Presents the core's queues as Redis's lists, which are pushed at one end and popped at the other.

`lists` has the operations of a session, `pushes` stores elements, and `pop` takes them.
`streamlog.messaging.hosts.fences` deletes the lists that are no longer used.
"""
