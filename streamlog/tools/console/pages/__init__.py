"""The console's pages. Each module has a table `PAGES`, which maps paths to their handlers.

- `overview` is the start page.
- `topics` manages topics, and `records` searches, follows and produces their records.
- `groups` shows consumer groups and resets their offsets. `queues` manages native queues.
- `messaging` manages virtual hosts, exchanges, their queues, bindings and connections.
- `mqtt` manages MQTT's bindings, sessions and retained messages.
- `schemas` shows the schema registry, and `access` manages users and ACLs.
"""
