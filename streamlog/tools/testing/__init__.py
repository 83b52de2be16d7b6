"""Provides a real one-node cluster for the tests of applications.

`plugin` has the pytest fixtures, and `cluster` starts the node.

pytest imports this package and `plugin` at every start, also for people who installed only the
client and never use the fixtures. Both therefore import nothing else of streamlog at the top.
"""
