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
from replication.ports import CallFailed, IncomingCall
from replication.types import GroupId, NodeId, ReplicaId
from streamlog.cluster.calls import PeerChannels, decode_request
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import StreamlogError

GROUPS_PER_CALL_MAX: Final = 1_000
"""The maximum number of groups per call. The rest are requested in the next round."""
TIMEOUT_MS: Final = 2_000.0

MembersByGroup = Mapping[GroupId, tuple[ReplicaId, ...]]

_log = logging.getLogger(__name__)


class CommittedMembersFetcher:
    """Asks the leaders of Raft groups for each group's committed membership, with one call per leader."""

    def __init__(self, view: ClusterView, host: GroupHost, channels: PeerChannels) -> None:
        self._view = view
        self._group_host = host
        self._channels = channels

    async def fetch(self, group_ids: Sequence[GroupId]) -> MembersByGroup:
        """Return the committed members of each Raft group whose leader is known and responds."""
        groups_by_leader: dict[NodeId, list[GroupId]] = {}
        for group_id in group_ids:
            leader = self._group_host.leader_of(group_id)
            if leader is not None:
                groups_by_leader.setdefault(leader.node_id, []).append(group_id)
        members: dict[GroupId, tuple[ReplicaId, ...]] = {}
        for node_id, led_group_ids in groups_by_leader.items():
            address = self._view.address_of(node_id)
            if address is not None:
                members.update(
                    await self._fetch_from_leader(
                        node_id, address, led_group_ids[:GROUPS_PER_CALL_MAX]
                    )
                )
        return members

    async def _fetch_from_leader(
        self, node_id: NodeId, address: str, group_ids: Sequence[GroupId]
    ) -> MembersByGroup:
        request = pb.ListMembersRequest(group_ids=group_ids).SerializeToString()
        try:
            response_bytes = await self._channels.call(
                address, "ListMembers", request, TIMEOUT_MS, node_id
            )
            groups = pb.ListMembersResponse.FromString(response_bytes).groups
        except (StreamlogError, CallFailed, DecodeError) as error:
            _log.info("members_not_told", extra={"address": address, "reason": str(error)})
            return {}
        return {
            GroupId(group.group_id): tuple(
                ReplicaId(replica_id) for replica_id in group.replica_ids
            )
            for group in groups
        }


async def serve_list_members(group_host: GroupHost, _: IncomingCall, request_bytes: bytes) -> bytes:
    """Handle another node's ListMembers call. Raises CallFailed.

    The response has the committed members of each requested Raft group that this node leads.
    """
    response = pb.ListMembersResponse()
    for group_id in decode_request(pb.ListMembersRequest, request_bytes).group_ids[
        :GROUPS_PER_CALL_MAX
    ]:
        group = group_host.groups.get(GroupId(group_id))
        if group is not None and group.is_established_leader and group.membership_committed:
            replica_ids = [replica.replica_id for replica in group.membership.replicas()]
            response.groups.add(group_id=group_id, replica_ids=replica_ids)
    return response.SerializeToString()
