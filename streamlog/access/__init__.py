"""Authenticates and authorizes the callers of a node, applies quotas, and writes the audit log.

- `access` connects and starts the parts, and `ports` declares what they need from outside.
- `control` wraps each gRPC service in the checks.
- `session` applies the same checks to a connection that logs in only once, as in Kafka or AMQP.
- `login` runs SCRAM and password logins, and `passwords` hashes and caches plain passwords.
- `authenticator` verifies tokens, keys and certificates.
- `permit` checks one call against the ACLs.
- `owners` checks the ACLs for work that is done on a user's behalf, later or on another node.
- `quotas` keeps the rate limits, and `stream_throttle` applies them to a stream.
- `audit` records logins, refusals and changes.

docs/explanation/security-model.md explains the design.
"""
