"""The state and the decisions of a queue, without I/O.

- `definition` validates names, bindings and settings.
- `state` is the replicated state and its state machine.
- `dispatcher` decides what happens to each message.
- `open_messages` indexes the unfinished messages for the dispatcher.
- `postponed` keeps the positions of the messages that wait behind a crowded key.
- `staging` keeps the acknowledgements of transactions until their outcomes are known.
- `throttle` applies the pause, the rate limit and the circuit breaker.
"""
