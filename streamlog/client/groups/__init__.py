"""Consumer groups, as a client takes part in them.

A part calls only those below it:

    calls             what the application calls
      consumer_group    makes the parts
        membership_stream   hears from the coordinator what the member owns
          rebalance           carries that out, and calls the application's callbacks
            committing          decides what is committed
              member, progress, commits   know what is held, done, and to be sent

What is above waits for an `asyncio.Event` of what is below: `Commits.due` when there may be something
to send, `Progress.advanced` when the application is done with what it had in hand,
`Placement.missing` when a partition may need its first offset.

| module | does |
|---|---|
| `calls` | what a Consumer with a group can do: subscribe, commit, ask for offsets |
| `consumer_group` | makes the parts below, and answers those calls |
| `options` | what the application says and is told |
| `membership_stream` | the stream to the coordinator: joined, kept alive, joined again elsewhere |
| `rebalance` | what is assigned, revoked and lost: callbacks in order, revocations in time |
| `placer` | finds first offsets beside the reading |
| `committing` | what is committed, when, and under which epoch |
| `commits` | the queue of commits, sent one at a time (no I/O) |
| `progress` | what was handed out, and what of that is done (no I/O) |
| `member` | what a member holds under which epochs, and until when (no I/O) |
| `committed_offsets` | committed offsets, asked for and stored by calls |
| `coordinator_calls` | finds the coordinator of a group and asks it |
| `worker` | hands records to handlers, keys side by side, and commits what is done |
| `worker_lanes` | which record may be handled next |
| `worker_progress` | how far a partition may be committed |
| `worker_dead_letters` | where records go that it gives up |

Epochs and duties of a member are explained in `docs/reference/protocol.md`.
"""
