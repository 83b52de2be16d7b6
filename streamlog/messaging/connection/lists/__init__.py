"""Presents the core's queues as Redis's lists, which are pushed at one end and popped at the other.

- `lists` gives a session its operations on lists.
- `queues` finds and creates the queue behind each list.
- `pushes` stores elements, and `pop` takes them or waits for one.

`streamlog.messaging.hosts.fences` deletes the lists that are no longer used.
"""
