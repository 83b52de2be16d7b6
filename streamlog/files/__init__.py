"""Reads the small files that people write: settings, profiles, passwords, tokens and PEM files.

The node, the client and the command line share it, so a file means the same to each of them.
"""
