"""The commands that list, describe and change topics.

- `commands` declares the `topic` and `offsets` commands.
- `describe` shows topics and their offsets. `change` creates, alters and deletes topics.
- `leaders` waits until new partitions have leaders.
- `trim` deletes the oldest records.
- `erase` erases the records of keys. `erase_keys` reads the keys, and `erase_text` formats the report.
"""
