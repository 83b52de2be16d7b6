"""What the node makes of gRPC's log, and which connections count as without a call."""

import logging
import os

import pytest

from streamlog.adapters.grpc import handshake_log as grpc_log
from streamlog.adapters.grpc.handshake_log import SilentConnectionDetector

PROBE, CALLING, SILENT = "ipv4:127.0.0.1:1", "ipv4:127.0.0.1:2", "ipv4:127.0.0.2:1"


@pytest.mark.parametrize("called_in", [0, 1, 2])
def test_only_a_peer_that_did_not_call_is_named_and_once(called_in: int) -> None:
    """The call may come in the period before its connection is read of, or in the one after."""
    calls, named = SilentConnectionDetector(), []
    for period in range(8):
        named += calls.collect_silent_connections()
        if period == 1:
            for peer in (PROBE, SILENT, CALLING):
                calls.on_handshake_done(peer, 9092)
        if period == called_in:
            calls.on_call(CALLING)
    assert named == [("127.0.0.2", 9092)]


def test_a_source_location_trace_continues_the_line_before_it(caplog):
    """Recent releases of gRPC print an error in this form."""
    start = "I0101 02:35:27.328020 4545 handshaker.cc:155] Handshake read failed (Socket closed)\n"
    trace = "=== Source Location Trace: ===\nsrc/core/util/status_helper.cc:124\nsrc/a.h:7\n"
    rest = " shutdown=false args={grpc.internal.endpoint_peer_address=ipv4:127.0.0.9:4711, a=1}\n"
    source, sink = os.pipe()
    os.write(sink, f"{start}{trace}{rest}{start}{trace}\nfree(): invalid pointer\n".encode())
    os.close(sink)
    caplog.set_level(logging.INFO, grpc_log.__name__)
    grpc_log._read_grpc_log(source)
    assert caplog.messages == ["tls_handshake_abandoned", "native_output"]
    assert caplog.records[0].peer == "127.0.0.9"
    assert caplog.records[1].line == "free(): invalid pointer"
