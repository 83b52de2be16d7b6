"""Keeps the pauses of Python's garbage collector short, however many replicas a node has.

A full collection visits every object. With 10,000 replicas there are a million objects, and the
pause is most of a second, which is long enough for other nodes to consider this one dead. So when
many objects survive a full collection, they are frozen (`gc.freeze`), and later collections visit
only newer objects.

A frozen object is still freed when its last reference goes. Only cycles among frozen objects
remain, such as those of a deleted topic. They are collected once the heap has doubled since the
last complete visit. That bounds the garbage, and a heap that does not grow has no long pauses.
"""

from __future__ import annotations

import gc
import sys
from typing import Final

YOUNG_OBJECTS: Final = 5_000
"""The number of new objects between young collections. Python's default of 700 is fewer than one
message between nodes creates, so a collection would find them all still in use.
"""
UNFROZEN_OBJECTS_MAX: Final = 50_000
"""The number of old objects above which they are frozen. Visiting this many takes about 30 ms."""
GROWTH_MAX: Final = 2
_OLDEST: Final = 2


def shorten_pauses() -> None:
    """Install the collection policy. Call this once per process."""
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
