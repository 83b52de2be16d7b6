"""Clients are told the addresses of the listener that they came by, whatever they ask."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TypeVar

import pytest
from google.protobuf.message import Message

from replication.ports import CallFailed
from replication.types import NodeId
from streamlog.cluster import membership_rules
from streamlog.model import status_details
from streamlog.model.cluster_version import VERSION_WITH_LISTENERS
from streamlog.model.settings.address import ListenerConfig
from streamlog.model.settings.node import NodeConfig
from streamlog.v1 import admin_service_pb2 as admin
from streamlog.v1 import group_service_pb2 as groups
from streamlog.v1 import log_service_pb2 as log
from streamlog.v1.error_pb2 import Error
from tests.support.simulated.group_world import CALL_TIMEOUT_MS, GROUP, GroupWorld, new_world

PORT = 9300
ResponseT = TypeVar("ResponseT", bound=Message)


class World(GroupWorld):
    """Nodes 1 and 2 have a listener for clients outside of their network, node 3 has none."""

    def configured(self, number: int, config: NodeConfig) -> NodeConfig:
        outside = ListenerConfig("outside", "grpc", f"node{number}:{PORT}", outside_of(number))
        return replace(config, listeners=() if number == 3 else (outside,))


def outside_of(number: int) -> str:
    """Address that a node advertises to clients outside."""
    return f"broker-{number}.example.com:443"


class RawClient:
    """Calls one address of a node."""

    def __init__(self, world: World, address: str) -> None:
        self._world, self._channel = world, world.network.connect(address)

    def call(self, method: str, request: Message, kind: type[ResponseT]) -> ResponseT:
        data = request.SerializeToString()
        work = self._channel.unary(f"/streamlog.v1.{method}", data, CALL_TIMEOUT_MS)
        return kind.FromString(self._world.complete(work))

    def first_answer(self, method: str, request: Message, kind: type[ResponseT]) -> ResponseT:
        """Of a stream."""

        async def work() -> bytes:
            stream = self._channel.stream(f"/streamlog.v1.{method}")
            await stream.send(request.SerializeToString())
            answer = await stream.receive()
            stream.cancel()
            return answer or b""

        return kind.FromString(self._world.complete(work()))


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    """With a topic `orders`, whose partitions have different leaders."""
    with new_world(World) as made:
        yield made


@pytest.mark.parametrize("outside", [False, True], ids=["clients", "outside"])
def test_clients_are_told_addresses_of_their_listener(world: World, outside: bool) -> None:
    """Those of all nodes and of leaders, in answers, in errors within them, in those of whole calls,
    and in streams. A node that lacks the listener is told by its first address."""
    own = {n: world.node(n).address for n in (1, 2, 3)}
    expected = {n: outside_of(n) if outside and n != 3 else own[n] for n in own}
    world.find()
    coordinator = world.coordinator_of()
    topic_id = world.topic_ids["orders"]
    leaders: list[int] = []

    def check(error: Error | status_details.StatusDetails | None) -> None:
        assert error is not None
        assert error.reason == "NOT_LEADER"
        leaders.append(int(error.metadata["leader_node_id"]))
        address = expected[leaders[-1]]
        assert error.metadata["leader_address"] == address
        assert f" at {address} " in error.message

    for asked in (1, 2):
        client = RawClient(world, f"node{asked}:{PORT}" if outside else own[asked])
        metadata = client.call(
            "LogService/GetMetadata", log.GetMetadataRequest(), log.GetMetadataResponse
        )
        cluster = client.call(
            "AdminService/DescribeCluster",
            admin.DescribeClusterRequest(),
            admin.DescribeClusterResponse,
        )
        for nodes in (metadata.nodes, cluster.nodes):
            assert {node.node_id: node.address for node in nodes} == expected
        find = groups.FindCoordinatorRequest(group=GROUP)
        found = client.call("GroupService/FindCoordinator", find, groups.FindCoordinatorResponse)
        assert found.leader_address == expected[coordinator]
        if asked != coordinator:
            with pytest.raises(CallFailed) as caught:
                client.call("GroupService/DeleteGroup", find, groups.DeleteGroupResponse)
            check(status_details.decode(caught.value.details))
            join = groups.MemberRequest(join=groups.MemberJoin(group=GROUP, member_id="m"))
            with pytest.raises(CallFailed) as caught:
                client.first_answer("GroupService/Membership", join, groups.MemberResponse)
            check(status_details.decode(caught.value.details))

        queries = [
            log.OffsetQuery(topic_id=topic_id, partition=n, spec=log.OFFSET_SPEC_LATEST)
            for n in range(4)
        ]
        trims = [log.PartitionTrim(topic_id=topic_id, partition=n) for n in range(4)]
        offsets = client.call(
            "LogService/ListOffsets",
            log.ListOffsetsRequest(queries=queries),
            log.ListOffsetsResponse,
        ).answers
        trimmed = client.call(
            "LogService/TrimPartitions",
            log.TrimPartitionsRequest(trims=trims),
            log.TrimPartitionsResponse,
        ).results
        elsewhere = [each.partition for each in offsets if each.HasField("error")]
        assert elsewhere
        for partition in elsewhere:
            wanted = log.FetchPartition(topic_id=topic_id, partition=partition)
            entry = log.ProduceEntry(topic_id=topic_id, batch={"partition": partition})
            fetched = client.first_answer(
                "LogService/Fetch",
                log.FetchRequest(partitions=[wanted], credit_bytes=1),
                log.FetchResponse,
            )
            produced = client.first_answer(
                "LogService/Produce", log.ProduceRequest(entries=[entry]), log.ProduceResponse
            )
            for error in (
                offsets[partition].error,
                trimmed[partition].error,
                fetched.error,
                produced.results[0].error,
            ):
                check(error)
    assert {*leaders} == {1, 2, 3}


def test_who_recovers_without_a_majority_is_told_where_the_others_are(world: World) -> None:
    """At the addresses of the listener that was asked."""
    for dead in (2, 3):
        world.cluster.kill(world.node(dead), power_cut=False)
    world.run(5)
    recovery = RawClient(world, f"node1:{PORT}").call(
        "AdminService/ForceRecoverMetadata",
        admin.ForceRecoverMetadataRequest(dry_run=True),
        admin.ForceRecoverResponse,
    )
    others = {node.node_id: node.address for node in recovery.other_nodes}
    assert others == {2: outside_of(2), 3: world.node(3).address}


@pytest.mark.long
def test_listeners_are_told_from_a_cluster_version_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """An older release that leads the metadata, or writes a snapshot of it, would lose them. Once the
    version is raised, nodes register again by themselves."""
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_LISTENERS - 1)
    with new_world(World) as world:
        view = world.parts(3).cluster.view
        assert view.address_of(NodeId(1), "outside") == world.node(1).address
        operations = world.parts(1).cluster.operations
        work = world.node(1).life.loop.create_task(operations.raise_cluster_version(0))  # type: ignore[union-attr]
        world.scheduler.complete(work, 60.0)
        world.wait(
            lambda: all(view.address_of(NodeId(n), "outside") == outside_of(n) for n in (1, 2))
        )
        registrations = view.metadata_offset
        world.run(5)
        assert view.metadata_offset == registrations
