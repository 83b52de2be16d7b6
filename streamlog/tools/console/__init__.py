"""The web console, which renders pages on the server from data that it gets through the client.

- `application` takes each request through `guard`, which stops cross-site attacks, to one of `pages`.
- `visit` is the request as a page's handler receives it. `sessions` keeps a client for each login.
- `proxy` finds the path prefix and the visitor's address. `fairness` divides limits among users.
- `surveys` runs costly queries in the background, and caches their results. `cluster` has the queries
  that several pages share, and `group_state` chooses the status label of a consumer group.
- `search` finds records, `decoding` decodes those with a registered schema, and `values` formats bytes.
- `schema_text` lays out and compares schemas, `charts` draws time series, and `rendering` sets up the
  templates.

Invariants:
- The console has no credentials or permissions of its own. It makes every call as the visitor.
- Only a POST changes anything, and `application` checks each POST before any page sees it.
- Templates escape all values, and nothing marks a value as safe.
- Every address that a page contains comes from `PageVisit.url`, which adds the path prefix.
"""
