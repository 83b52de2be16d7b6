"""The HTTP APIs of Amazon SQS and SNS, on a cluster's queues (docs/developers/sqs.md, ADR 39).

A request passes `application`, `signatures` and `protocols`, and reaches an
action in `queues`, `sending`, `receiving`, `move_tasks`, `topics`, `subscriptions`, `publishing` or
`permissions`. Actions reach the cluster through the `store` of the caller's key. In the background,
`fan_out` copies published messages from their topic's log to the subscribed queues.

Invariant: all state is in the cluster. Nothing here calls an address that a request names.
"""
