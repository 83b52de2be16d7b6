"""Moves the rows of a PostgreSQL table into topics, for `streamlog outbox`."""
