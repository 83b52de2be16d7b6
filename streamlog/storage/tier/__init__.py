"""Keeps a partition's oldest records in an object store, where they are called its *tier* (ADR 65).

A tier consists of immutable objects and a catalog that lists them. The partition's newest cleaning
order names the catalog, so all replicas share one tier.

| module | what it does |
|---|---|
| `formats` | Encodes and names the objects and the catalog. It does no I/O. |
| `blocks` | Slices one block and removes records from it. It does no I/O either. |
| `folder` | Reads and writes one partition's objects, and checks every byte. |
| `cache` | Loads and caches pieces of objects for all readers of a node. |
| `reader` | Reads one partition's tier by offset and by time. |

`streamlog/partitions/tiering` decides what to write and what to delete.
"""
