"""Asks all nodes to confirm that they have applied the metadata up to an offset.

An administrator who revokes a permission needs to know on which nodes that is not in force yet. One
who grants a permission wants it to work on every node immediately.
"""

from __future__ import annotations

import asyncio
from typing import Final

from replication.ports import CallFailed, IncomingCall
from replication.types import NodeId, Position
from streamlog.cluster.calls import PeerChannels, decode_request
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import StreamlogError

TIMEOUT_MS: Final = 2_000


async def await_metadata(
    node_id: NodeId, view: ClusterView, channels: PeerChannels, offset: Position
) -> list[NodeId]:
    """Ask every node to confirm that it has applied the metadata up to `offset`.

    Return the nodes that did not confirm in time, in ascending order. `node_id` is this node.
    """
    request = pb.AwaitMetadataRequest(metadata_offset=offset).SerializeToString()

    async def confirms(asked_node_id: NodeId) -> bool:
        if asked_node_id == node_id:
            return view.metadata_offset >= offset
        if (address := view.address_of(asked_node_id)) is None:
            return False
        try:
            await channels.call(address, "AwaitMetadata", request, TIMEOUT_MS, asked_node_id)
        except (StreamlogError, CallFailed):
            return False
        return True

    node_ids = sorted((node_id, *view.other_nodes()))
    confirmations = await asyncio.gather(*map(confirms, node_ids))
    return [
        asked_node_id
        for asked_node_id, has_confirmed in zip(node_ids, confirmations, strict=True)
        if not has_confirmed
    ]


async def serve_await_metadata(view: ClusterView, _: IncomingCall, request_bytes: bytes) -> bytes:
    """Handle another node's AwaitMetadata call: respond once this node has applied the requested offset.

    The caller sets the timeout.
    """
    await view.wait_until_applied(
        Position(decode_request(pb.AwaitMetadataRequest, request_bytes).metadata_offset)
    )
    return pb.AwaitMetadataResponse().SerializeToString()
