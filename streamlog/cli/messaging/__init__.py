"""The `streamlog messaging` commands, for virtual hosts, exchanges, queues, bindings and connections."""
