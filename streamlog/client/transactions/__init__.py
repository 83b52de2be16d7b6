"""Transactions of a producer, and pipelines that process each record exactly once.

- `transaction` has the public `Transaction`, which is the application's `with` block.
- `session` keeps a transactional id's epoch, and calls the coordinator to commit or abort.
- `pipeline` has the public `Pipeline`, which runs transactions over the records of a consumer group.
- `results` collects what a pipeline's function returns.
"""
