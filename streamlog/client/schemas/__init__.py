"""Reads and writes records whose schemas are in the cluster's schema registry.

- `cache` fetches and parses schemas by their ids.
- `decoding` decodes whatever it can, for tools that show records.
"""
