"""Who calls a node, and whether it may: logins, ACLs, quotas and the audit log (docs/explanation/security-model.md)."""
