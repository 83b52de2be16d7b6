"""The native gRPC API, with one folder or module for each service.

- `log` produces and fetches batches (LogService).
- `records` publishes and subscribes to single records (RecordService).
- `transactions` begins, commits and aborts transactions (TransactionService).
- `admin` administers topics and nodes (AdminService).
- `access` administers users and permissions (AccessService).
- `messaging` administers exchanges, their queues and connections (MessagingService).
- `metadata` describes the cluster for LogService and AdminService.
- `api` composes all services, including those that `groups` and `queues` define.
"""
