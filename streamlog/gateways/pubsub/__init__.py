"""A stateless gateway that serves the gRPC API of Google Cloud Pub/Sub through the Python client.

A Pub/Sub topic is an ordinary topic, and a subscription is a queue. `service` routes the calls to
`topics`, `subscriptions`, `leases` and `streaming`. The modules `names`, `messages`, `definitions` and
`filters` translate between the two models.
"""
