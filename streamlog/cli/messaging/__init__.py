"""The `streamlog messaging` commands, for virtual hosts, exchanges, queues, bindings and connections.

- `commands` declares the commands.
- `vhosts`, `exchanges`, `queues` and `bindings` each hold the commands for one kind of object.
- `connections` holds the commands for connections and consumers.
- `options` holds the options, lookups and table rows that the commands share.
"""
