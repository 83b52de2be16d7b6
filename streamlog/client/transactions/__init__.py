"""Transactions of a producer, and pipelines that process each record exactly once.

`session` talks to the coordinator, `transaction` is the application's `with` block, and `pipeline`
runs such blocks over the records of a consumer group. `results` holds what its function returns.
"""
