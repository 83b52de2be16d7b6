"""Every call passes one place: where calls are counted and bounded, and may be refused."""

from functools import partial

import pytest
from google.protobuf import descriptor_pool

from jepsen_like.sim.ports.scheduler import silence
from replication.ports import CallFailed, Service
from streamlog.node.calls import MESSAGE_SLACK_BYTES, CallCounters, CallMeterAndLimiter
from streamlog.node.node import PUBLIC_SERVICES
from tests.support.fakes.calls import CALL
from tests.support.simulated.node_world import NodeWorld

FOR_NODES = ("replication.v1.PeerService", "streamlog.cluster.v1.ClusterService")
OF_THE_NETWORK = "/replication.v1.PeerService/PeerEndpoint"
"""Tells a port number, and is answered before there is a node."""


def test_no_method_goes_around_the_gate() -> None:
    """All that the protocols have, and whatever else the node answers."""
    with silence():
        world = NodeWorld(nodes=1)
        (listener,) = world.fabric.listeners.values()
        served = {**listener.unary, **listener.streams}
        world.dispose()
    pool = descriptor_pool.Default()
    described = {
        f"/{name}/{method.name}"
        for name in (*PUBLIC_SERVICES, *FOR_NODES)
        for method in pool.FindServiceByName(name).methods
    }
    assert described - {OF_THE_NETWORK} <= set(served)
    around = [
        method
        for method, handler in served.items()
        if not isinstance(handler, partial)
        or not isinstance(handler.func.__self__, CallMeterAndLimiter)
    ]
    assert not around


@pytest.mark.parametrize("nodes_only", [False, True])
async def test_messages_of_clients_are_bounded(nodes_only) -> None:
    """By message.bytes; what nodes say to each other has the transport's bound alone."""

    class Clock:
        def monotonic_ms(self):
            return 0.0

    async def length(_call, request):
        return b"%d" % len(request)

    gate = CallMeterAndLimiter(Clock(), CallCounters(lambda _method, _reason: None), 1_000)  # type: ignore[arg-type]
    call = gate.wrap_service(Service("s", {"Length": length}, {}, nodes_only)).unary["Length"]
    at_most = 1_000 + MESSAGE_SLACK_BYTES
    assert await call(CALL, bytes(at_most)) == b"%d" % at_most
    if nodes_only:
        assert await call(CALL, bytes(at_most + 1)) == b"%d" % (at_most + 1)
    else:
        with pytest.raises(CallFailed, match=r"at most 1000 \(message.bytes\)"):
            await call(CALL, bytes(at_most + 1))
