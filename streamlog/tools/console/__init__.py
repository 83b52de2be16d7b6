"""The web console, which renders pages on the server from data that it gets through the client.

A request passes `guard`, gets its user's client from `sessions`, and is answered by one of `pages`,
which receives it as a `visit`. `proxy` knows the path prefix, and `fairness` divides the console's
limits among its users. `decoding` turns records with a registered schema into fields, and
`schema_text` lays out and compares schemas. `application` ties these together.

Invariants:
- The console has no credentials or permissions of its own. It makes every call as the visitor.
- Only a POST changes anything, and `application` checks each POST before any page sees it.
- Templates escape all values, and nothing marks a value as safe.
- Every address that a page contains comes from `PageVisit.url`, which adds the path prefix.
"""
