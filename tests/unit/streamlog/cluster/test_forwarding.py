"""Commands find the leader of the metadata past controllers that became another cluster."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence

import pytest

from replication.ports import CallFailed, StatusCode
from replication.types import (
    METADATA_GROUP,
    DirectoryId,
    GroupCreation,
    GroupId,
    Membership,
    NodeId,
    Replica,
    ReplicaId,
)
from streamlog.cluster.calls import PeerChannels
from streamlog.cluster.executor import CommandResult, encode_command_result
from streamlog.cluster.forwarding import CommandForwarder
from streamlog.cluster.metadata.records import CreateTopic
from streamlog.cluster.metadata.state import BootstrapRecord
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.node import NodeConfig
from tests.support.fakes.memory_group import MemoryGroup


def _bootstrap_record(cluster_id: int, *node_ids: int) -> BootstrapRecord:
    return BootstrapRecord(
        cluster_id,
        Membership(tuple(Replica(ReplicaId(n), NodeId(n), DirectoryId(100 + n)) for n in node_ids)),
    )


OURS, THEIRS = _bootstrap_record(0xA, 1), _bootstrap_record(0xB, 1)


class _Channels(PeerChannels):
    """Nodes at n1:1, n2:1, …, each of a cluster; others do not answer."""

    def __init__(self, bootstrap_records: Mapping[int, BootstrapRecord]) -> None:
        self._bootstrap_records = {f"n{node_id}:1": f for node_id, f in bootstrap_records.items()}
        self.called: list[str] = []

    async def call(
        self,
        address: str,
        method: str,
        request: bytes,
        timeout_ms: float,
        node_id: int | None = None,
    ) -> bytes:
        del method, timeout_ms
        self.called.append(address)
        bootstrap_record = self._bootstrap_records.get(address)
        if bootstrap_record is None:
            raise CallFailed(StatusCode.UNAVAILABLE, "nobody listens")
        caller = pb.ExecuteRequest.FromString(request).cluster_id_low
        if caller != bootstrap_record.cluster_id:
            raise StreamlogError(Reason.CLUSTER_MISMATCH, "the caller belongs to another cluster")
        return encode_command_result(CommandResult(0, bootstrap_record))  # type: ignore[arg-type]


def _config(node_id: int, controllers: Sequence[int]) -> NodeConfig:
    return NodeConfig(
        node_id=node_id,
        bind=f"n{node_id}:1",
        insecure=True,
        controllers=tuple((n, f"n{n}:1") for n in controllers),
    )


class _Host:
    """With a replica of the metadata that these nodes vote on; nobody is known to lead it."""

    def __init__(self, *voters: int) -> None:
        members = _bootstrap_record(0xA, *voters).membership
        creation = GroupCreation(METADATA_GROUP, members, ReplicaId(2), "metadata")
        self.groups: dict[GroupId, MemoryGroup] = {}
        if voters:
            self.groups[METADATA_GROUP] = MemoryGroup(creation, NodeId(2))

    def leader_of(self, group_id: GroupId) -> None:
        del group_id


class _Follower:
    """An executor that does not lead."""

    is_leader = False


class _Clock:
    """Ten ms pass with each look."""

    now_ms = 0.0

    def monotonic_ms(self) -> float:
        self.now_ms += 10
        return self.now_ms


async def _create_topic(config: NodeConfig, host: _Host, channels: _Channels) -> CommandResult:
    view = ClusterView(config)
    view.set_cluster_id(OURS.cluster_id)
    forwarding = CommandForwarder(
        config,
        view=view,
        host=host,  # type: ignore[arg-type]
        executor=_Follower(),  # type: ignore[arg-type]
        channels=channels,
        clock=_Clock(),  # type: ignore[arg-type]
        random=random.Random(1),
    )
    return await forwarding.execute(CreateTopic("a", 1, 1, {}, 7), 500)


@pytest.mark.long
async def test_a_command_passes_by_a_controller_of_another_cluster() -> None:
    """One of several that are remembered leads another cluster: the next one is asked."""
    channels = _Channels({1: THEIRS, 3: OURS})
    executed = await _create_topic(_config(2, [1, 2, 3]), _Host(1, 2, 3), channels)
    assert executed.bootstrap_record == OURS
    assert channels.called[0] == "n1:1"
    with pytest.raises(StreamlogError) as caught:
        await _create_topic(_config(2, [1]), _Host(1, 2, 3), channels)
    assert caught.value.reason is Reason.METADATA_UNAVAILABLE
    assert "belongs to another cluster" in caught.value.message


@pytest.mark.parametrize("voters", [(), (1,)])
async def test_the_only_controller_of_another_cluster_is_believed(voters: tuple[int, ...]) -> None:
    """A node that remembers no other one is told so at once."""
    with pytest.raises(StreamlogError) as caught:
        await _create_topic(_config(2, [1]), _Host(*voters), _Channels({1: THEIRS}))
    assert caught.value.reason is Reason.CLUSTER_MISMATCH
