"""The `streamlog backup` commands. `streamlog.tools.backup` does their work.

- `commands` declares the commands, and holds those that need no cluster.
- `create` and `restore` hold the commands of those names.
- `session` opens the backup location, connects to the cluster, and shows the progress.
"""
