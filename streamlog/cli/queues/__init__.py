"""The `streamlog queue` and `streamlog schedule` commands.

- `commands` declares the `streamlog queue` commands and their examples.
- `change` creates, alters, seeks, purges and deletes queues. `describe` lists, shows and watches them.
- `receive` prints a queue's messages, and `work` runs a Python function on each message.
- `dead_letters` holds the `streamlog queue dlq` commands.
- `filters` parses the options that select messages by key and header.
- `schedule` holds the commands for scheduled messages.
"""
