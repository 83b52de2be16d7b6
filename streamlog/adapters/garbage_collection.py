"""Keeps the pauses of Python's garbage collector short, however many replicas a node has.

A full collection visits every object, and 10,000 replicas are a million: most of a second, in which
other nodes take this one for dead. So what survives a full collection is frozen (`gc.freeze`) when
there is much of it, and later ones visit only what is newer.

Frozen objects are freed as ever when their last reference goes; only cycles among them stay, as
those of a deleted topic do. They are collected when the heap has doubled since all of it was last
visited: so the garbage is bounded, and a heap that does not grow has no long pause.
"""

from __future__ import annotations

import gc
import sys
from typing import Final

YOUNG_OBJECTS: Final = 5_000
"""New objects between two young collections. Python's 700 are fewer than one message between nodes
makes, and all of these are still in use then."""
UNFROZEN_OBJECTS_MAX: Final = 50_000
"""Some 30 ms of a collection."""
GROWTH_MAX: Final = 2
_OLDEST: Final = 2


def shorten_pauses() -> None:
    """From now on; called once in a process."""
    visited_blocks = 0
    visits_all = False

    def around_collection(phase: str, info: dict[str, int]) -> None:
        nonlocal visited_blocks, visits_all
        if info["generation"] != _OLDEST:
            return
        if phase == "start":
            visits_all = sys.getallocatedblocks() >= GROWTH_MAX * visited_blocks
            if visits_all:
                gc.unfreeze()
        elif visits_all:
            visited_blocks = sys.getallocatedblocks()
            gc.freeze()
        elif len(gc.get_objects(_OLDEST)) > UNFROZEN_OBJECTS_MAX:
            gc.freeze()

    gc.set_threshold(YOUNG_OBJECTS, 3, 3)
    gc.callbacks.append(around_collection)
