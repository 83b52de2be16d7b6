"""LogService, the gRPC API for producing and fetching batches.

- `service` binds each method to its handler.
- `produce` and `fetch` serve the two streams.
- `transactional` holds a produced batch back until its partition has joined its transaction.
- `trim` deletes the records before an offset, and `erasure` removes the records with given keys.
"""
