"""The commands that manage access: users, API keys, roles, ACLs and quotas."""
