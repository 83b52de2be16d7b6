"""LogService, the gRPC API for producing and fetching batches.

`service` binds its methods. `produce` and `fetch` serve the two streams, and `trim` deletes records
on request.
"""
