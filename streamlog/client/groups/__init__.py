"""The client's side of consumer groups.

Each part calls only the parts below it:

    calls             the methods that the application calls
      consumer_group    creates the parts
        membership_stream   receives the member's assignment from the coordinator
          rebalance           applies it, and calls the application's callbacks
            committing          decides what is committed
              member, progress, commits   track what is owned, processed and pending

A lower part signals upwards through an `asyncio.Event`. `OffsetCommitQueue.send_needed` means that there
may be something to send. `ConsumerProgress.records_finished` means that the application has finished its current
records. `StartOffsetResolver.start_lookup_needed` means that a partition may need a start offset.

A record is "in hand", or "in process", from when it is returned to the application until the
application asks for more or commits it. It is "done" afterwards.

| Module | Purpose |
|---|---|
| `calls` | The methods of `Consumer` that subscribe, commit and read committed offsets. |
| `consumer_group` | Creates the parts, and implements those methods. |
| `options` | The application's options, and the values that are reported to it. |
| `membership_stream` | Joins, sends heartbeats, and rejoins at a new coordinator. |
| `rebalance` | Assigns, revokes and drops partitions, and runs the callbacks in order. |
| `start_lookup` | Finds start offsets in the background. |
| `committing` | Decides what is committed, when, and under which epoch. |
| `commits` | Queues commits, so that one is sent at a time (no I/O). |
| `answer_timeouts` | Times out awaited commits with one timer. |
| `progress` | Tracks which records are in hand and which are done (no I/O). |
| `member` | Tracks the owned partitions, their epochs and the session (no I/O). |
| `slow_records` | Reports slow records in heartbeats. |
| `committed_offsets` | Fetches and stores committed offsets with unary calls. |
| `coordinator_calls` | Finds the coordinator of a consumer group or a transactional id, and calls it. |
| `worker` | Runs handlers concurrently, in order per key, and commits what is done. |
| `worker_lanes` | Decides which record may be handled next. |
| `worker_progress` | Decides how far a partition may be committed. |
| `worker_dead_letters` | Stores the records that a worker gives up on. |

`docs/reference/protocol.md` explains the epochs and the duties of a member.
"""
