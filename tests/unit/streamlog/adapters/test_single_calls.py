"""A node calls a dead node several times a second, so such a call must be cheap."""

import asyncio

import pytest

from replication.ports import CallFailed
from streamlog.adapters.grpc.client import call_once
from streamlog.tools.local_cluster import free_ports


async def test_a_call_does_not_look_at_the_other_tasks(monkeypatch):
    with monkeypatch.context() as patch:
        patch.delattr(asyncio, "all_tasks")
        with pytest.raises(CallFailed):
            await call_once(f"127.0.0.1:{free_ports(1)[0]}", "/service/Method", b"", 1_000)
