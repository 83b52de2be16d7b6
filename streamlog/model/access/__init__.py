"""Defines users, ACLs and permission checks as values and pure functions.

- `entries` defines users, API keys, roles, ACLs and quotas, and `checks` validates them. The generated
  `access_mapping` converts them to and from protobuf.
- `policy` decides what the ACLs allow, and `topic_filters` matches the ACLs on MQTT topics.
- `rules` lists the permissions that each method needs.
- `scram` implements password logins, and `signatures` the shared access signatures of Service Bus.
- `tokens` and `client_options` hold constants for bearer tokens and for clients' security options.

Nodes and clients share this package. docs/explanation/security-model.md explains the model.
"""
