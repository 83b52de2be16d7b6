"""Serves the clients of Azure Service Bus, whose protocol is a set of conventions on AMQP 1.0.

- `connection` has the login with tokens, and `session` chooses the class of each link.
- `scopes` tracks the queues and topics that a connection's signatures give access to.
- `sending` and `receiving` have the links of entities, and `messages` converts their messages.
- `requests` has the links of `$cbs` and `$management`, and `operations` has the requests on messages.
- `sessions` has the receivers and requests of message sessions, and `rules` the requests on rules.
- `errors` has the refusals that several modules share.

docs/developers/service-bus-clients.md lists the differences from Azure.
"""
