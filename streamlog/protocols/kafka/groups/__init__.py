"""Kafka's APIs for consumer groups.

- `apis` lists the APIs with their handlers, and `find_coordinator` locates a group.
- `classic` serves the classic protocol, and `embedded` decodes its members' payloads.
- `consumer_heartbeat` and `consumer_describe` serve the protocol of KIP-848.
- `offsets` commits and deletes offsets, `offset_fetch` reads them, and `reset_audit` audits resets.
- `administration` lists, describes and deletes groups.
"""
