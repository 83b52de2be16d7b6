"""Keeps the sessions of MQTT clients, and delivers their messages (ADR 67 and 77).

A *hub* runs at the leader of `__messaging`, and at the leader of each partition of `__sessions`. It
stores its state as *rows*, one for each session, subscription, message and so on. It decides in
memory, commits the rows that have changed, and only then answers or notifies anybody. The client's
side is in `streamlog.messaging.connection.mqtt`.

- `runner` starts hubs, and `leader` runs one hub's loop of applying and committing operations.
  `deleted_users` and `guests` remove obsolete sessions.
- `operations` applies clients' operations to the `sessions`, and `rows` defines what is stored.
- `subscriptions` gives a message to the subscribers that `recipients` finds, and `routes` has the
  catalog send it to the hub.
- `mailboxes` holds QoS 1 and 2 messages for subscribers. `retained` holds retained messages, and
  `retained_watches` gives them to the subscriptions of other hubs.
- `chunks` replaces waiting messages by their offsets in `__mailboxes`, which `chunk_index` encodes.
  `spill` writes, reads and trims that topic.
- `forwards` sends messages to other hubs, topics and queues exactly once.
- `commits` holds the messages of transactions, and `participant` connects it to their coordinators.
- `inspection` lists and deletes sessions and retained messages for operators, and `backup` backs
  them up and restores them.
- `send_queues` queues the notifications for each node.
"""
