"""Confluent's REST API for the cluster's schema registry (docs/developers/schema-registry.md).

`application` receives a request, `logins` finds the client that has the caller's login, and a
function of `routes` makes the calls. `messages` converts the JSON, and `errors` the failures.
`importing` copies the schemas of another registry into the cluster.

Invariant: the gateway keeps no schemas, parses none and has no permissions of its own.
"""
