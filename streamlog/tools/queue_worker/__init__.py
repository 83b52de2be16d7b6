"""Runs a user's handler on a queue in supervised processes, for `streamlog queue work`."""
