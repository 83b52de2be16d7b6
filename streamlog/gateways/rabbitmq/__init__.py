"""RabbitMQ's management HTTP API (docs/operators/rabbitmq-management.md).

- `application` receives a request, and `routes` lists the paths.
- `call` reads a request, and `listing` filters, sorts and pages the lists.
- `cluster` has the overview, the nodes and the health checks.
- `topology` has virtual hosts, exchanges and queues, and `bindings` has their bindings.
- `connections` has connections and consumers, and `messages` publishes and gets messages.
- `users` and `permissions` present the cluster's users and ACLs.
- `definitions` exports and imports all of that.

Invariant: the gateway keeps no state, and has no permissions of its own.
"""
