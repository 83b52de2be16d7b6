"""Records what a node uses, and says whether that has kept growing."""

from contextlib import suppress
from pathlib import Path
from statistics import median

from benchmarks.processes import resident_mb

ALLOWED = {"MB of memory": 15, "open files": 15, "MB of disk": 25}
"""How much each may grow. The topic of each stored queue keeps up to one segment of old messages."""


def sample(pid, directory):
    size_bytes = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            size_bytes += path.stat().st_blocks * 512
    return resident_mb(pid), len(list(Path(f"/proc/{pid}/fd").iterdir())), size_bytes / 1e6


def trends(samples):
    """Yield each resource with its medians in the first and the last fifth of the samples."""
    fifth = max(1, len(samples) // 5)
    for name, values in zip(ALLOWED, zip(*samples, strict=True), strict=True):
        yield name, median(values[:fifth]), median(values[-fifth:])


def growth(samples):
    for name, first, last in trends(samples):
        if last > first + ALLOWED[name]:
            yield f"a node has grown from {first:.0f} to {last:.0f} {name}"
