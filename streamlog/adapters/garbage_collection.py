"""Keeps the pauses of Python's garbage collector short, however many replicas a node has.

A full collection visits every object. With 10,000 replicas there are a million objects, and the
pause is most of a second, which is long enough for other nodes to consider this one dead. So when
many objects survive a full collection, they are frozen (`gc.freeze`), and later collections visit
only newer objects.

A frozen object is still freed when its last reference goes. Only cycles among frozen objects
remain, such as those of a deleted topic. They are collected once the heap has doubled since the
last complete visit, not counting the growth that new replicas explain. That bounds the garbage, and
neither a steady load nor the creation of topics causes long pauses.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from typing import Final

YOUNG_COLLECTION_THRESHOLD: Final = 5_000
"""The number of new objects after which the garbage collector scans its youngest generation.

One message between nodes creates more objects than Python's default of 700. With the default, a
collection would therefore find them all still in use.
"""
UNFROZEN_OBJECTS_MAX: Final = 50_000
"""The most objects in the garbage collector's oldest generation before `gc.freeze` is called.

Later collections skip the frozen objects. Visiting this many objects takes about 30 ms.
"""
HEAP_GROWTH_FACTOR_MAX: Final = 2
BLOCKS_PER_REPLICA: Final = 500
"""How many of Python's memory blocks each new replica may add without counting as growth of the heap.

Growth of the heap triggers a garbage collection of all objects. A replica with a queue and a
consumer needs about 400 blocks.
"""
_OLDEST_GENERATION: Final = 2


class _FreezePolicy:
    """A `gc.callbacks` hook that exempts long-lived objects from garbage collection with `gc.freeze`.

    It lets the collector visit them again once the heap has doubled.
    """

    def __init__(self) -> None:
        self.count_replicas: Callable[[], int] = lambda: 0
        self._heap_blocks_at_full_scan = self._replicas_at_full_scan = 0
        self._is_full_scan = False

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if info["generation"] != _OLDEST_GENERATION:
            return
        if phase == "start":
            new_replica_count = max(0, self.count_replicas() - self._replicas_at_full_scan)
            adjusted_heap_block_count = (
                sys.getallocatedblocks() - BLOCKS_PER_REPLICA * new_replica_count
            )
            self._is_full_scan = (
                adjusted_heap_block_count >= HEAP_GROWTH_FACTOR_MAX * self._heap_blocks_at_full_scan
            )
            if self._is_full_scan:
                gc.unfreeze()
        elif self._is_full_scan:
            self._heap_blocks_at_full_scan = sys.getallocatedblocks()
            self._replicas_at_full_scan = self.count_replicas()
            gc.freeze()
        elif len(gc.get_objects(_OLDEST_GENERATION)) > UNFROZEN_OBJECTS_MAX:
            gc.freeze()


def install_gc_policy() -> None:
    """Tune Python's garbage collector for short pauses. Call this once per process."""
    gc.set_threshold(YOUNG_COLLECTION_THRESHOLD, 3, 3)
    gc.callbacks.append(_FreezePolicy())


def set_replica_counter(count_replicas: Callable[[], int]) -> None:
    """Give the garbage collection hook, if it is installed, a function that counts the node's replicas.

    The hook uses the count to allow for the memory of new replicas. It may call `count_replicas` on any thread.
    """
    for callback in gc.callbacks:
        if isinstance(callback, _FreezePolicy):
            callback.count_replicas = count_replicas
