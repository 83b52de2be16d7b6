"""Runs replicated state machines on Raft groups.

- `machine` defines the interface that a state machine implements.
- `runtime` executes commands and reads on one state machine, within the bounds in `limits`.
- `applied` replays the committed records on every replica, and saves snapshots.
"""
