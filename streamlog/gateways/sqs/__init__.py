"""The HTTP APIs of Amazon SQS and SNS, on a cluster's queues (docs/developers/sqs.md, ADR 39).

SQS queues and SNS topics are both called *resources*. Each is stored as a topic and a queue of the
cluster. The queue's *labels*, which are key-value pairs, hold its attributes, tags and subscriptions.

- `application` receives a request, `keys` and `signatures` authenticate it, and `protocols` decodes it.
- An action gets a `call` with its `parameters`, validates `attributes`, and raises `errors`.
- The actions of SQS are in `queues`, `sending`, `receiving` and `move_tasks`. `moves` tracks this
  gateway's own move tasks.
- The actions of SNS are in `topics`, `subscriptions` and `publishing`. Both services use `permissions`.
- Actions reach the cluster through the `store` of the caller's key, which has a `reader` and a `writer`.
- `resources`, `messages`, `subscription_labels` and `deduplication` map AWS's model to the cluster's.
- `filter_policy` chooses the subscriptions that get a message. In the background, `fan_out` runs a
  `subscription_delivery` for each, which copies the `notifications` in the topic's log to its queue.

Invariant: all state is in the cluster. Nothing here calls an address that a request names.
"""
