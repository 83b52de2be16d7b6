"""One real node that requires a login, with a listener of each protocol."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from streamlog.client import Security
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster, free_ports


@dataclass
class ClosedNode:
    cluster: LocalCluster
    tls: str
    mtls: str
    clear: str

    @property
    def admin(self) -> Security:
        return Security.from_variables(self.cluster.client_environment)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClosedNode]:
    port = free_ports(4)[0]
    cluster = LocalCluster(tmp_path_factory.mktemp("closed"), 1, [port], secure=True)
    made = ClosedNode(cluster, *(f"127.0.0.1:{port + each}" for each in (0, 2, 3)))
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_LISTENERS", f"m=grpc-mtls@{made.mtls},c=grpc@{made.clear}")
            asyncio.run(cluster.start())
        yield made
    finally:
        cluster.kill_all()


@pytest.fixture
def name(node: ClosedNode) -> str:
    """Of a new topic that has a record."""
    name = f"n{uuid.uuid4().hex[:8]}"
    with Client(node.tls, security=node.admin) as client:
        client.admin().create_topic(name, partitions=1)
        client.producer().send(name, b'{"n": 1}')
    return name
