"""Which connections count as without a call."""

import pytest

from streamlog.host.grpc_log import FirstCalls


@pytest.mark.parametrize("called_in", [0, 1, 2])
def test_only_a_peer_that_did_not_call_is_named_and_once(called_in: int) -> None:
    """The call may come in the period before its connection is read of, or in the one after."""
    calls, named = FirstCalls(), []
    for period in range(8):
        named += calls.next_period()
        if period == 1:
            calls.accepted("silent", 9092)
            calls.accepted("calling", 9092)
        if period == called_in:
            calls.called("calling")
    assert named == [("silent", 9092)]
