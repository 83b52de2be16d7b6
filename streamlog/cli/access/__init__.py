"""The commands that manage access: users, API keys, roles, ACLs and quotas.

- `users`, `keys`, `roles`, `acls` and `quotas` each hold the commands for one kind of entry.
- `check` holds the `streamlog access` commands, which explain permissions.
- `acl_options` converts the options that name resources and operations into ACLs.
- `changes` previews, confirms, applies and reports a change.
- `new_secret` delivers a generated password or API key to the user.
- `rows` formats the entries for tables and JSON.
"""
