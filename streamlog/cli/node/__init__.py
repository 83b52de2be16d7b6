"""The commands that start a node or a local cluster, and that show a node's settings.

- `server` runs a node, and `host` runs several nodes under a supervisor.
- `config` shows and checks a node's settings, and `settings` generates an option for each setting.
- `dev` runs a local cluster. `dev_protocols` chooses its listeners, and `dev_profile` saves its login.
- `local_cluster` is an alias of `streamlog.tools.local_cluster`.
"""
