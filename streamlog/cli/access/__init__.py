"""Commands for who may do what: users, API keys, roles, ACLs and quotas."""
