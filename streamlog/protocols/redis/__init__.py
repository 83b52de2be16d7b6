"""Serves the messaging commands of Redis, as an adapter on `streamlog.messaging`.

- `resp` is the codec, and `connection` runs a connection, with its login and its pipeline.
- `fast_xadd` starts and answers XADDs without waking the connection's task.
- `commands` is the interface of a command, and `table` collects all commands.
- `server` has the commands about the connection and the node, and `batches` has MULTI and EXEC.
- `pubsub`, `lists`, `streams`, `groups` and `keys` each have one family of commands.

docs/developers/redis-clients.md lists the differences from Redis.
"""
