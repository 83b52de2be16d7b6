"""Keeps the sessions of publish/subscribe clients, and delivers their messages (ADR 67).

The *hub* runs at the leader of `__messaging`. It decides in memory, commits the *rows* that have
changed, and only then tells anybody.

- `client` is the interface for a protocol adapter, and `uplink` connects a node's clients to the hub.
  `inbox` holds one connection's deliveries.
- `seat` starts the hub on a node, `leader` runs its rounds, and `deleted_users` clears up after
  users. The following modules do no I/O.
- `sessions` applies the operations of clients, and `rows` defines what is stored.
- `subscriptions` finds a message's subscribers, and `routes` has the catalog send it to the hub.
- `mailboxes` holds QoS 1 and 2 messages for subscribers, and `retained` holds retained messages.
- `chunks` replaces waiting messages by their offsets in `__mailboxes`, in the form of `chunk_index`.
  `spill` writes, reads and trims that topic, and is the one module here that does I/O.
- `forwards` takes QoS 2 messages, wills and transactions to topics and queues exactly once.
  `participant` connects it to the coordinators of transactions.
- `inspection` lists and deletes sessions and retained messages for operators, and `saved` backs
  them up and restores them.
- `audiences` collects the notices for each node.
"""
