"""Commits the transactions of AMQP, JMS, STOMP and Redis as transactions of the log (ADR 74).

A client's transaction waits in its node's memory. The log's transaction begins only at its commit.

- `bundle` routes the messages and the acknowledgements of one commit, and chooses how to store them.
- `parts` stores each destination's share of a commit.
- `producers` keeps the node's transactional ids, and repeats a transaction that was interrupted.
"""
