"""Lets a queue be the consumer group of a Redis stream. Other queues run none of this code.

- `calls` sends a request to the group's coordinator, where it creates, finds or deletes the queue.
- `group` answers the requests about one running group.
- `new_entries` delivers entries for the first time, and lets consumers wait for them.
- `pending_entries` lists the pending entries, and delivers them again.
- `pages` limits the size of a response.

The state is in `streamlog.queues.core.pending`. `streamlog.messaging.connection.streams.groups` is the caller,
and checks the permissions. Every request may be repeated with the same call id.
"""
