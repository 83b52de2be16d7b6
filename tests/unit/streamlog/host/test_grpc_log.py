"""Which connections count as without a call."""

import pytest

from streamlog.host.grpc_log import FirstCalls

PROBE, CALLING, SILENT = "ipv4:127.0.0.1:1", "ipv4:127.0.0.1:2", "ipv4:127.0.0.2:1"


@pytest.mark.parametrize("called_in", [0, 1, 2])
def test_only_a_peer_that_did_not_call_is_named_and_once(called_in: int) -> None:
    """The call may come in the period before its connection is read of, or in the one after."""
    calls, named = FirstCalls(), []
    for period in range(8):
        named += calls.next_period()
        if period == 1:
            for peer in (PROBE, SILENT, CALLING):
                calls.accepted(peer, 9092)
        if period == called_in:
            calls.called(CALLING)
    assert named == [("127.0.0.2", 9092)]
