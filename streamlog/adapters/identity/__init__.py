"""Does the I/O that access control needs: it fetches OpenID keys and writes the audit file.

- `access` builds a node's `AccessPorts` from the other modules and the admin's password file.
- `oidc` fetches the OpenID provider's signing keys, and `jwt_keys` verifies JWTs with them.
- `audit_file` writes the audit log.
"""
