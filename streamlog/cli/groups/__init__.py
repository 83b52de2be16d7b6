"""The `streamlog group` commands, which inspect and change consumer groups.

- `commands` declares the commands and their examples.
- `describe` lists and describes groups, and `delete` deletes groups or their offsets.
- `reset` sets committed offsets, and `offsets_file` parses the file for its `--from-file`.
- `rows` formats groups as tables, JSON and CSV, and `screens` draws them for `--watch`.
"""
