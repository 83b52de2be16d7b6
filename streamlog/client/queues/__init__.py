"""The client's side of queues: sending, receiving, workers, schedules and administration.

- `queue` has the public `Queue`, and `message` the `Message` that it delivers.
- `message_sender` sends messages. `schedule` has the methods of `Client` that send them later.
- `prefetcher` polls for messages. `settlements` acknowledges, rejects, releases and extends them.
  Both use the `consume_stream` while it is open. Otherwise `settler` and `calls` make unary calls.
- `handlers` runs the application's handler for `Queue.run`. `blocking_handlers` runs it in threads.
- `request_reply` implements `Client.request` and `Client.serve`.
- `receipts` receives and settles messages without any state, for gateways.
- `admin`, `peek` and `redrive` have the methods of `Admin` for queues and their dead letters.
  `bindings` and `dead_letter` have the values that those methods take and return.
- `scheduled_count` and `sqs_dead_letters` look up facts about a queue for the command line and the
  console.
"""
