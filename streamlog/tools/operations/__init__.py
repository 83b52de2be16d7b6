"""Follows changes of a cluster's nodes, replaces a node, and checks whether one may stop.

- `trackers` reports the progress of partition moves, drains and changes of the controllers.
- `replacement` replaces a node with another one.
- `restart_safety` checks that no partition would lose its majority if nodes stopped.
- `selection` finds the nodes that a node's id or a host's name stands for.
"""
