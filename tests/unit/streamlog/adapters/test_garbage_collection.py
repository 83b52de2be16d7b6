"""The collector of a node, in a process of its own."""

import subprocess
import sys

PROGRAM = """
import gc, sys
from streamlog.adapters.garbage_collection import shorten_pauses

def cycles():
    made = [[] for _ in range(100_000)]
    for each in made:
        each.append(each)
    return made

shorten_pauses()
blocks, visited = [], []
for _ in range(12):
    topic = cycles()
    gc.collect()
    blocks.append(sys.getallocatedblocks())
    visited.append(len(gc.get_objects()))
print(max(visited), max(blocks) / blocks[0])
"""


def test_what_lives_long_is_not_visited_and_its_garbage_is_bounded() -> None:
    """Twelve times a large structure of cycles takes the place of the one before."""
    visited, growth = map(float, subprocess.check_output([sys.executable, "-c", PROGRAM]).split())
    assert visited <= 50_000
    assert growth < 5
