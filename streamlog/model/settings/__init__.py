"""Declares the settings of nodes, topics and queues, each with its default, range and description."""
