"""Confluent's REST API for the cluster's schema registry (docs/developers/schema-registry.md).

`application` receives a request, and a function of `routes` makes the calls with the client
that has the caller's login. `messages` converts the JSON, and `errors` the failures.
`importing` copies the schemas of another registry into the cluster.

Invariant: the gateway keeps no schemas, parses none and has no permissions of its own.
"""
