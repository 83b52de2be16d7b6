"""Building blocks that the request handlers of every service and protocol share.

- `handlers` wraps a service's methods as handlers that take and return bytes.
- `error_mapping` translates internal errors into the errors that clients receive.
- `caller_bound` binds a service to its caller's listener and permissions.
- `budget` bounds the memory that is held for clients.
- `turns` lets the addresses of clients take turns at expensive work.
- `pauses` lets the event loop run during a long iteration.
- `duplex` runs both halves of a stream, and `results` sends results as they become ready.
- `call_counters` counts calls for the metrics.
- `page_tokens` splits lists into pages.

Nothing here knows about partitions.
"""
