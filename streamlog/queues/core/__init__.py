"""The state and the decisions of a queue, without I/O.

- `definition` validates names, bindings and settings.
- `state` is the replicated state and its state machine.
- `dispatcher` decides what happens to each message.
- `open_messages` indexes the unfinished messages for the dispatcher.
- `postponed` keeps the positions of the messages that wait behind a crowded key.
- `reservation` reserves messages, so that they can be delivered before their leases are committed.
- `pending` keeps the consumers and the pending entries of a Redis consumer group.
- `sessions` keeps the locks and the states of Service Bus message sessions.
- `staging` keeps the acknowledgements of transactions until their outcomes are known.
- `throttle` applies the pause, the rate limit and the circuit breaker.
- `restored` turns a queue's state from a backup into the change that recreates the queue.
"""
