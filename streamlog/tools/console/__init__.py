"""The web console: pages rendered on the server from what the client is told by the nodes.

A request passes `guard`, gets the client of its user from `sessions`, and is answered by one of `pages`,
which sees it as a `visit`. `proxy` knows the path prefix, and `fairness` divides the console's limits
among its users. `application` ties these together.

Invariants:
- The console has no credentials and no rights of its own: every call is made as the visitor.
- Only a POST changes anything, and `application` checks each POST before any page sees it.
- Templates escape all values, and nothing marks a value as safe.
- Every address that a page contains comes from `Visit.url`, which adds the path prefix.
"""
