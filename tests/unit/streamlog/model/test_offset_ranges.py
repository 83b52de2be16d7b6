"""Ranges of offsets, against a set."""

from hypothesis import given
from hypothesis import strategies as st

from streamlog.model.offset_ranges import add, below, contains

OFFSETS = st.integers(0, 12)


@given(st.lists(st.tuples(OFFSETS, OFFSETS), max_size=6), OFFSETS)
def test_they_hold_what_a_set_holds_and_never_touch(ranges, cut):
    bounds: list[int] = []
    for each in ranges:
        add(bounds, *each)
    held = {offset for each in ranges for offset in range(*each)}
    for made, wanted in ((bounds, held), (below(bounds, cut), held & set(range(cut)))):
        assert {offset for offset in range(14) if contains(made, offset)} == wanted
        assert made == sorted(set(made))
