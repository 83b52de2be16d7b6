"""The nodes' work for one record or queue message does not grow unnoticed."""

import pytest

from benchmarks.calls import CASES, MARGIN, count_calls, recorded


@pytest.mark.parametrize("case", CASES)
def test_the_nodes_make_no_more_calls_than_recorded(case):
    calls = sum(count_calls(case).values())
    assert 0 < calls <= recorded()[case] * (1 + MARGIN), (
        f"`python -m benchmarks.calls {case}` lists the calls by function."
        " If they are needed, run `python -m benchmarks.calls --record`."
    )
