"""Requests within `message.bytes` that would take gigabytes to parse."""

from __future__ import annotations

from typing import Any

import pytest

from jepsen_like.fuzz.closed_node import METHODS, request_of
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.scheduler import Scheduler
from replication.ports import ANONYMOUS, CallFailed, IncomingCall, Service
from streamlog.node.calls import CallCounters, CallMeterAndLimiter


async def through_the_gate(method: str, request: bytes) -> bytes:
    async def echo(_: IncomingCall, request: bytes) -> bytes:
        return request

    name = METHODS[method].containing_service.full_name
    gate = CallMeterAndLimiter(
        SimClock(Scheduler(0).new_loop("node")), CallCounters(print), 33 << 20
    )
    handler = gate.wrap_service(Service(name, {method: echo}, {})).unary[method]
    return await handler(
        IncomingCall(f"/{name}/{method}", ANONYMOUS, "clients", "client", authorization="Bearer x"),
        request,
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "fields"),
    [
        ("Publish", {"records": [{"headers": [{}] * 1_000}]}),
        ("GetMetadata", {"topics": [""] * 1_000}),
        ("SetControllers", {"node_ids": [1] * 1_000}),
    ],
)
async def test_millions_of_fields_are_refused_unparsed(method: str, fields: dict[str, Any]) -> None:
    """Inner messages, texts and packed numbers."""
    with pytest.raises(CallFailed, match="more than 1048576 fields"):
        await through_the_gate(method, request_of(method, fields).SerializeToString() * 3_000)


async def test_values_are_not_looked_into() -> None:
    """Though they look like fields."""
    request = request_of("Publish", {"records": [{"value": b"\x0a\x00" * 200}] * 10_000})
    assert await through_the_gate("Publish", request.SerializeToString())
