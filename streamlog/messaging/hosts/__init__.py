"""Runs each queue on one node, its *host*, which all publishers and consumers of the queue reach.

The host of a stored or a native queue is that queue's coordinator. The host of a transient queue is
the node that declared it.

- `hosts` starts and ends a node's hosts, and `storage` creates and deletes their topics.
- `host` answers the links to one queue, and `consumers` decides whose turn it is.
- `groups` keeps each message group with one consumer, and `sessions` locks message sessions.
- `lifetime` decides when an unused queue ends, and `fences` makes its deletion safe during failovers.
- `backlog` applies a queue's limits, expiry and dead-lettering to either kind of store.
- `confirmed_settlements` confirms the settlements of locked messages.
- `forwarding` publishes the messages that leave a queue, and `delays` the delayed ones of STOMP and JMS.
- `store` is the interface of `log_store`, `memory_store` and `empty_store`.
"""
