"""Runs a node as an operating system process: its settings, its log, its signals and its end.

The rest of `streamlog.node` reaches the world only through ports, so that the simulator can run it.
"""
