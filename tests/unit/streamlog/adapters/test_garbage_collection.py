"""The collector of a node, in a process of its own."""

import subprocess
import sys

PROGRAM = """
import gc, sys
from streamlog.adapters.garbage_collection import install_gc_policy

def cycles():
    made = [[] for _ in range(100_000)]
    for each in made:
        each.append(each)
    return made

install_gc_policy()
blocks, visited = [], []
for _ in range(12):
    topic = cycles()
    gc.collect()
    blocks.append(sys.getallocatedblocks())
    visited.append(len(gc.get_objects()))
print(max(visited), max(blocks) / blocks[0])
"""
GROWING = """
import gc
from streamlog.adapters.garbage_collection import set_replica_counter, install_gc_policy

replicas, frozen = [], []
install_gc_policy()
set_replica_counter(lambda: len(replicas))
gc.collect()
gc.callbacks.append(lambda *_: frozen.append(gc.get_freeze_count()))
for _ in range(500):
    replicas.append([[] for _ in range(400)])
gc.collect()
print(min(frozen))
"""


def test_new_replicas_cause_no_visit_of_the_whole_heap() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", GROWING])) > 0


def test_what_lives_long_is_not_visited_and_its_garbage_is_bounded() -> None:
    """Twelve times a large structure of cycles takes the place of the one before."""
    visited, growth = map(float, subprocess.check_output([sys.executable, "-c", PROGRAM]).split())
    assert visited <= 50_000
    assert growth < 5
