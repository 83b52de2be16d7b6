"""These modules run clients of AMQP 0-9-1, STOMP, AMQP 1.0, Service Bus, Redis and NATS under faults.

`clients` chooses the protocols of a seed, and starts the `roles` that applications have. A role
uses one connection after another, and `wire` has the connection of each protocol. They share a
`load`, and record `evidence`, which `checks` judges. `faults` aims at their requests. After the
last connection has closed, `remains` looks for anything that was left behind.
"""
