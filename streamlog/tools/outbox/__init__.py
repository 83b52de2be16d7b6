"""Moves the rows of a PostgreSQL table into topics, for `streamlog outbox`.

Before a row is sent, it is *marked*: its column `batch` gets the identity of its record batch. After a
crash, the next reader can therefore find out whether the row was stored.

- `sessions` keeps a database session open, and reconnects after errors.
- `reader` marks, sends and deletes rows in rounds.
- `table` has the SQL for the outbox table.
- `batches` sends record batches to the cluster, and finds them in the log.
"""
