"""Runs a user's handler on a queue in supervised processes, for `streamlog queue work`.

`supervisor` starts and replaces the processes, each of which runs `worker_process`. `crash_suspects`
remembers the messages that a process held when it crashed.
"""
