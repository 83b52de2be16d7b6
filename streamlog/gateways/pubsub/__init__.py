"""A stateless gateway that serves the gRPC API of Google Cloud Pub/Sub through the Python client.

A Pub/Sub topic is an ordinary topic, and a subscription is a queue.

- `service` routes each call, and `logins` finds its cluster client. `caller` holds the state that one
  login's calls share.
- `topics` and `subscriptions` manage those resources, and `topics` also publishes.
- `leases` pulls and acknowledges messages. `streaming` serves StreamingPull, with `flow_control`.
- `names`, `messages`, `definitions` and `filters` translate between the two models.
- `api` has Google's message classes, the errors and the checks that all methods share.
"""
