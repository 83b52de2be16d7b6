"""Keeps the virtual hosts, exchanges, queues and bindings, and gives every node a copy.

- `topology` indexes the entries, `matchers` matches bindings, and `router` routes a message.
- `live_index` finds the Redis and NATS subscriptions that match a routing key.
- `decisions` has the rules of declarations, and `state` is the state machine of `__messaging`.
- `leader` decides the commands and sends the changes to all nodes, and `mirror` keeps one node's
  copy.

All modules but `leader` and `mirror` are free of I/O.
"""
