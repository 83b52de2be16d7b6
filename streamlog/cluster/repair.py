"""Repairs damaged ranges of this node's logs with copies from other replicas.

Committed bytes are identical on all replicas. A range is therefore fetched from any replica that
has it intact, the leader first, and replaces the damaged file (`storage/segments/segment`). Nothing
else in the replica changes, neither the end of its log nor its vote. A range that no replica has
intact stays damaged and is not served, and the repair is retried.

All other replicas may already have deleted the damaged range:
- Each replica of a state machine's log independently deletes what its snapshot covers. If the local
  state machine is past the damage, it saves a snapshot, which lets the damaged segment be deleted
  too. It also saves a new snapshot if the snapshot itself is damaged.
- Each replica of a cleaned log independently deletes what its history covers. A damaged history is
  reported like a damaged snapshot, because only a whole copy can replace it.
- Any other log begins at the same offset on all replicas. That offset may lie inside a local
  segment, whose remainder is still needed.

If none of this helps, the replica asks its leader for a snapshot install of the log, which includes
the snapshot. If the replica is the leader, it hands over first.

Ranges are repaired one at a time, so that repair does not compete with normal traffic.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, cast

from google.protobuf.message import DecodeError

from replication.errors import LogCorrupt, OffsetOutOfRange, ReplicationError
from replication.group import GroupHost, ReplicatedGroup
from replication.ports import CallFailed, IncomingCall
from replication.raft.effects import Role
from replication.types import GroupCreation, GroupId, NodeId, Position
from streamlog.cluster.calls import PeerChannels, decode_request, to_call_failed
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.storage.damage import DamagedLogRange, DamageReports
from streamlog.storage.entry_codec import BatchEntryCodec
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.segment import FetchCopy, FetchedEntries

READ_BYTES: Final = 1 << 20
"""The size limit of one ReadLog call. A single entry always fits."""
READ_TIMEOUT_MS: Final = 10_000.0
RETRY_PAUSE_MS: Final = 500.0
RETRY_PAUSE_MS_MAX: Final = 30_000.0
INSTALL_RETRY_PAUSE_MS_MAX: Final = 1_000.0
"""The longest pause before a damaged replica asks its leader for a snapshot install again.

Repeating is needed because a replica accepts no install while entries are in flight to it.
"""
SEGMENT_DELETION_WAIT_MS: Final = 8_000.0
"""The time within which a segment that lies wholly below its log's start is normally deleted.

Once the pause between repair attempts has grown beyond this, the repairer stops expecting that a
damaged segment will simply be deleted.
"""

_LOG = logging.getLogger(__name__)


class NoIntactCopy(Exception):
    """A damaged range of a log cannot be repaired, because no reachable replica has an intact copy."""

    def __init__(self, failures: Sequence[str], *, deleted: bool) -> None:
        """Create the error from `failures`, the error text of each replica that was asked for a copy.

        `deleted` says whether some replica has already deleted the damaged range of the log.
        """
        super().__init__("; ".join(failures) or "no other node holds a replica")
        self.deleted = deleted


class Repairer:
    """Repairs the damaged ranges of this node's logs by fetching intact copies from other replicas."""

    def __init__(
        self,
        node_id: NodeId,
        view: ClusterView,
        host: GroupHost,
        channels: PeerChannels,
        damage: DamageReports,
        hand_over: Callable[[GroupId], Awaitable[bool]],
    ) -> None:
        """Create the repairer, and subscribe it to the storage's reports of damage.

        `hand_over` is a function that tries to transfer a Raft group's leadership to another node.
        """
        self._hand_over_leadership = hand_over
        self._node_id = node_id
        self._view = view
        self._group_host = host
        self._channels = channels
        self._damage_reports = damage
        self._codec = BatchEntryCodec()
        self._damage_reported = asyncio.Event()
        damage.add_listener(self._damage_reported.set)

    async def run(self) -> None:
        """Repair each damaged log range that the storage reports, retrying failures, until cancelled."""
        pause_ms = RETRY_PAUSE_MS
        while True:
            if not self._damage_reports.unrepaired:
                self._damage_reported.clear()
                await self._damage_reported.wait()
                pause_ms = RETRY_PAUSE_MS
            install_count = 0
            for damaged_range in list(self._damage_reports.unrepaired.values()):
                install_count += await self._handle_damage(
                    damaged_range, waited=pause_ms > SEGMENT_DELETION_WAIT_MS
                )
            if self._damage_reports.unrepaired:
                max_pause_ms = INSTALL_RETRY_PAUSE_MS_MAX if install_count else RETRY_PAUSE_MS_MAX
                await asyncio.sleep(min(pause_ms, max_pause_ms) / 1_000)
                pause_ms = min(2 * pause_ms, RETRY_PAUSE_MS_MAX)

    async def _handle_damage(self, damaged_range: DamagedLogRange, *, waited: bool) -> bool:
        """Try to repair a damaged log range from other replicas, or else by installing a snapshot.

        Return whether a snapshot install is requested or in progress.
        """
        group = self._group_host.groups.get(damaged_range.group_id)
        if group is None or group.log.needs_install:
            # Removed, or a snapshot install is on its way.
            self._damage_reports.clear_damage(
                damaged_range.group_id,
                damaged_range.start,
                repaired=False,
                of_snapshot=damaged_range.of_snapshot,
            )
            return False
        if group.is_installing:
            return True
        if min(damaged_range.end, group.log.end.end) > group.commit_end:
            return False  # Only what is committed is the same everywhere.
        reason = "the snapshot or the history needs a copy of the log"
        should_install_snapshot = damaged_range.of_snapshot
        if not damaged_range.of_snapshot:
            try:
                await self._repair_from_replicas(group, damaged_range)
            except (ReplicationError, OSError, NoIntactCopy) as error:
                was_range_deleted = isinstance(error, NoIntactCopy) and error.deleted
                should_install_snapshot = was_range_deleted and _needs_snapshot_install(
                    group, damaged_range, waited=waited
                )
                reason = str(error)
            else:
                return False
        if (damaged_range.of_snapshot or not waited) and group.request_snapshot(damaged_range.end):
            return False  # The snapshot replaces a damaged one, or frees the damaged segment.
        if len(group.membership.replicas()) == 1:
            should_install_snapshot = False  # There is no other replica to copy.
        if should_install_snapshot:
            await self._request_snapshot_install(group)
        _LOG.warning(
            "repair_postponed",
            extra={
                "group": damaged_range.group_id,
                **damaged_range.offsets,
                "reason": reason,
            },
        )
        return should_install_snapshot

    async def _repair_from_replicas(
        self, group: ReplicatedGroup, damaged_range: DamagedLogRange
    ) -> None:
        log = cast("GroupLog", group.log)
        failures = []
        was_range_deleted = False
        for source_label, fetch_copy in self._repair_sources(group):
            try:
                await log.repair(damaged_range.start, fetch_copy)
            except (CallFailed, StreamlogError, LogCorrupt, DecodeError) as error:
                failures.append(f"{source_label}: {error}")
                was_range_deleted = was_range_deleted or _is_range_deleted_error(error)
            else:
                return
        raise NoIntactCopy(failures, deleted=was_range_deleted)

    async def _request_snapshot_install(self, group: ReplicatedGroup) -> None:
        if group.role is Role.LEADER:
            await self._hand_over_leadership(group.creation.group_id)
        group.request_install()

    def _repair_sources(self, group: ReplicatedGroup) -> Sequence[tuple[str, FetchCopy]]:
        """Return a label and a fetch function for each other replica: the leader, live ones, the rest.

        If there is no other replica, return one fetch function that always fails. The repair is then
        still attempted, which finds out whether the range was deleted, and seals a damaged active segment
        so that the segment can be deleted.
        """
        live_nodes = self._group_host.live_nodes()
        other_node_ids = dict.fromkeys(replica.node_id for replica in group.membership.replicas())
        other_node_ids.pop(self._node_id, None)
        ordered_nodes = sorted(
            other_node_ids,
            key=lambda node_id: (node_id != group.leader, node_id not in live_nodes, node_id),
        )
        addresses = ((node_id, self._view.address_of(node_id)) for node_id in ordered_nodes)
        sources: list[tuple[str, FetchCopy]] = [
            (f"node {node_id}", partial(self._fetch_range, node_id, address, group.creation))
            for node_id, address in addresses
            if address is not None
        ]
        return sources or [("nobody", _raise_no_intact_copy)]

    async def _fetch_range(
        self, node_id: NodeId, address: str, creation: GroupCreation, start: Position, end: Position
    ) -> FetchedEntries:
        request = pb.ReadLogRequest(
            group_id=creation.group_id, start_offset=start, end_offset=end, max_bytes=READ_BYTES
        )
        response_bytes = await self._channels.call(
            address, "ReadLog", request.SerializeToString(), READ_TIMEOUT_MS, node_id
        )
        frames = pb.ReadLogResponse.FromString(response_bytes).frames
        entries, _ = self._codec.split(creation, frames)
        return entries, frames


async def _raise_no_intact_copy(start: Position, end: Position) -> FetchedEntries:
    raise NoIntactCopy([], deleted=False)


def _needs_snapshot_install(
    group: ReplicatedGroup, damaged_range: DamagedLogRange, *, waited: bool
) -> bool:
    """Return whether only a snapshot install can fix a damaged range that other replicas have deleted."""
    cleaning_orders = cast("GroupLog", group.log).orders
    if group.creation.freed_by_snapshots or (
        cleaning_orders and cleaning_orders[-1].defines_partition_start
    ):
        return True
    return damaged_range.start < group.start and (waited or group.start < damaged_range.end)


def _is_range_deleted_error(error: Exception) -> bool:
    return isinstance(error, StreamlogError) and error.reason is Reason.OFFSET_OUT_OF_RANGE


async def serve_read_log(group_host: GroupHost, _: IncomingCall, request_bytes: bytes) -> bytes:
    """Handle a ReadLog call, with which another node fetches committed batches to repair its log.

    Raises CallFailed.
    """
    request = decode_request(pb.ReadLogRequest, request_bytes)
    try:
        return pb.ReadLogResponse(
            frames=await _read_committed_frames(group_host, request)
        ).SerializeToString()
    except StreamlogError as error:
        raise to_call_failed(error) from error


async def _read_committed_frames(group_host: GroupHost, request: pb.ReadLogRequest) -> bytes:
    group = group_host.groups.get(GroupId(request.group_id))
    start = Position(request.start_offset)
    end = Position(request.end_offset)
    if group is None or group.log.needs_install:
        raise StreamlogError(
            Reason.OFFSET_NOT_AVAILABLE, f"this node has no log of group {request.group_id}"
        )
    if not start < end <= group.commit_end:
        raise StreamlogError(
            Reason.OFFSET_NOT_AVAILABLE,
            f"the log positions [{start}, {end}) are not known to be committed here, only up to"
            f" {group.commit_end}",
        )
    try:
        return await group.log.read(start, end, min(request.max_bytes or READ_BYTES, READ_BYTES))
    except OffsetOutOfRange as error:
        raise StreamlogError(Reason.OFFSET_OUT_OF_RANGE, str(error)) from error
    except LogCorrupt as error:
        raise StreamlogError(Reason.CORRUPT_LOG, str(error)) from error
    except ReplicationError as error:
        raise StreamlogError(Reason.STORAGE_FAILED, str(error)) from error
