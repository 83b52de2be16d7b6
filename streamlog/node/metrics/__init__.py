"""Defines and collects a node's metrics.

- `catalog` loads every metric's name, kind, labels, meaning and advice from `catalog.toml`.
- `counters` holds the counters that the node passes to its parts.
- `measured_disk` times the disk's durable operations.
- `survey` collects the state of the node's replicas.
- `sources` reads the node's parts into `samples`, and `exposition` formats those for Prometheus.

A scrape reads values from the node's state where it can. Only events that leave no state are
counted. The scrape collects numbers on the event loop, yielding at intervals, and formats them on
the HTTP thread.
"""
