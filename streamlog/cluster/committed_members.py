"""Asks the leaders of Raft groups for their committed members.

A node deletes a lost replica only after a committed configuration has added its replacement. That
commit needed a majority without the lost replica, so the rest of its log is not needed. Without
such a majority, that log may be the only copy from which an operator can recover the group.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import Final

from google.protobuf.message import DecodeError

from replication.group import GroupHost
from replication.ports import Call, CallFailed
from replication.types import GroupId, NodeId, ReplicaId
from streamlog.cluster.calls import PeerChannels, decoded
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import StreamlogError

GROUPS_MAX: Final = 1_000
"""The maximum number of groups per call. The rest are requested in the next round."""
TIMEOUT_MS: Final = 2_000.0

Members = Mapping[GroupId, tuple[ReplicaId, ...]]

_log = logging.getLogger(__name__)


class CommittedMembers:
    """Queries the committed members of Raft groups, with one call per leader."""

    def __init__(self, view: ClusterView, host: GroupHost, channels: PeerChannels) -> None:
        self._view, self._host, self._channels = view, host, channels

    async def of(self, group_ids: Sequence[GroupId]) -> Members:
        """Return the committed members of each Raft group whose leader is known and responds."""
        by_leader: dict[NodeId, list[GroupId]] = {}
        for group_id in group_ids:
            known = self._host.leader_of(group_id)
            if known is not None:
                by_leader.setdefault(known.node_id, []).append(group_id)
        members: dict[GroupId, tuple[ReplicaId, ...]] = {}
        for node_id, asked in by_leader.items():
            address = self._view.address_of(node_id)
            if address is not None:
                members.update(await self._ask(node_id, address, asked[:GROUPS_MAX]))
        return members

    async def _ask(self, node_id: NodeId, address: str, group_ids: Sequence[GroupId]) -> Members:
        request = pb.ListMembersRequest(group_ids=group_ids).SerializeToString()
        try:
            answer = await self._channels.call(address, "ListMembers", request, TIMEOUT_MS, node_id)
            groups = pb.ListMembersResponse.FromString(answer).groups
        except (StreamlogError, CallFailed, DecodeError) as error:
            _log.info("members_not_told", extra={"address": address, "reason": str(error)})
            return {}
        return {
            GroupId(group.group_id): tuple(ReplicaId(each) for each in group.replica_ids)
            for group in groups
        }


async def serve_list_members(host: GroupHost, _: Call, data: bytes) -> bytes:
    """Serve ListMembers for the groups that this node leads. Raises CallFailed."""
    response = pb.ListMembersResponse()
    for asked in decoded(pb.ListMembersRequest, data).group_ids[:GROUPS_MAX]:
        group = host.groups.get(GroupId(asked))
        if group is not None and group.established and group.membership_committed:
            members = [each.replica_id for each in group.membership.replicas()]
            response.groups.add(group_id=asked, replica_ids=members)
    return response.SerializeToString()
