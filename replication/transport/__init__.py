"""The peer protocol: its wire format, and the control, append and bulk streams between nodes.

The control stream carries heartbeats and votes, the append stream carries entries, and a bulk stream
carries one snapshot install.

- `peers` sends messages to other nodes by their ids, with the timeouts and limits in `settings`.
- `link` keeps this node's streams to one peer open, and `inbound` serves the streams that peers open.
- `handshake` checks both sides of a new stream, by the `identity` that each presents.
- `outbox` queues and batches the outgoing messages.
- `messages` defines the messages that are not Raft's own, and `wire` serializes all messages.
"""
