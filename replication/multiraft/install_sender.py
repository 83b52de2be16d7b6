"""The leader's side of a snapshot install: copying the committed log to an empty or lagging
replica.

The copy covers [start, commit) as of the moment the install begins. If the state machine has a
snapshot, the copy includes it, and the copied log begins where the snapshot ends. The same holds for
the history of a log that has been cleaned. A node runs at most `installs_max` installs at a time,
and only one per peer. At most `install_window_bytes` of an install are unacknowledged.

Until a leader has committed an entry of its own term, its commit position may be below what earlier
leaders committed. It marks its copies as `unconfirmed` during that time, and a replica that could
lose acknowledged entries refuses them. The leader sends them nevertheless, because a replica that
has nothing to lose may be the one that it needs for that first commit.
"""

from __future__ import annotations

import asyncio
import logging

from replication.errors import InvariantViolation, LogCorrupt, OffsetOutOfRange
from replication.log import EntryCodec, HistoryCopy
from replication.multiraft.context import DrivenReplica
from replication.multiraft.copy_rate import CopyRateLimiter
from replication.multiraft.settings import ReplicationSettings
from replication.ports import CallFailed, Random
from replication.raft.events import HigherTermSeen, InstallFailed, InstallSucceeded
from replication.tasks import TaskOwner
from replication.transport.messages import (
    BulkSender,
    InstallBegin,
    InstallChunk,
    InstallProgress,
)
from replication.transport.peers import PeerConnections
from replication.transport.wire import ProtocolError
from replication.types import LogPosition, Membership, NodeId, Offset, Position, ReplicaId, Term

_ANSWER_TIMEOUT_S = 30.0
"""How long the sender waits for each response, including the one that follows the final fsync."""
_FAILURE_WARNING_INTERVAL_S = 10.0
"""Failed installs to a node are logged at most this often, as all its groups fail for one reason."""

_LOG = logging.getLogger(__name__)


class InstallRefused(Exception):
    """A snapshot install was abandoned, because the follower refused it or this node no longer leads."""


class InstallSender:
    """Sends copies of whole logs (snapshot installs) to followers, for all Raft groups of a node.

    Invariant: `_peer_locks` holds a lock for each peer to which a copy was ever sent.
    """

    def __init__(
        self,
        *,
        settings: ReplicationSettings,
        codec: EntryCodec,
        random: Random,
        peers: PeerConnections,
        tasks: TaskOwner,
        copy_rate: CopyRateLimiter,
    ) -> None:
        self._rate_limiter = copy_rate
        self._settings = settings
        self._codec = codec
        self._random = random
        self._peers = peers
        self._tasks = tasks
        self._concurrency_limit = asyncio.Semaphore(settings.installs_max)
        self._peer_locks: dict[NodeId, asyncio.Lock] = {}
        self._next_warning_at_s: dict[NodeId, float] = {}

    def begin_install(self, group: DrivenReplica, target_replica: ReplicaId) -> None:
        """Start a task that sends a copy of the group's log to `target_replica`.

        The task reports InstallSucceeded or InstallFailed to the Raft core.
        """
        self._tasks.start(
            self._run_install(group, target_replica, group.term), f"copy group {group.group_id}"
        )

    async def _run_install(
        self, group: DrivenReplica, target_replica: ReplicaId, term: Term
    ) -> None:
        node_id = group.node_of(target_replica)
        if node_id is not None:
            peer_lock = self._peer_locks.setdefault(node_id, asyncio.Lock())
            try:
                async with peer_lock, self._concurrency_limit:
                    copied_log_end = await self._prepare_and_send_copy(
                        group, target_replica, node_id, term
                    )
            except (
                CallFailed,
                TimeoutError,
                InstallRefused,
                OffsetOutOfRange,
                ProtocolError,
                LogCorrupt,  # The log's owner has been notified and repairs it.
            ) as error:
                self._log_failure(group, node_id, error)
            else:
                if group.is_leader_in(term):
                    group.step(InstallSucceeded(target_replica, copied_log_end))
                return
        # The core retries as soon as the peer responds, so back off before reporting the failure.
        pause_ms = self._settings.retry_interval_ms * (1 + self._random.random())
        await asyncio.sleep(pause_ms / 1_000)
        if group.is_leader_in(term):
            group.step(InstallFailed(target_replica))

    def _log_failure(self, group: DrivenReplica, node_id: NodeId, error: Exception) -> None:
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._next_warning_at_s.get(node_id, now_s):
            self._next_warning_at_s[node_id] = now_s + _FAILURE_WARNING_INTERVAL_S
            _LOG.warning(
                "copy_failed",
                extra={"group": group.group_id, "to_node": node_id, "reason": str(error)},
            )

    async def _prepare_and_send_copy(
        self, group: DrivenReplica, target_replica: ReplicaId, node_id: NodeId, term: Term
    ) -> LogPosition:
        """Send the group's snapshot, history and log to a follower. Return where the sent log ends."""
        self._check_still_leading(group, term)
        snapshot = await group.log.load_snapshot()
        # This comes last, because a log without a history could get one during any later wait.
        history = await group.log.copy_history()
        try:
            return await self._send_copy(group, target_replica, node_id, term, snapshot, history)
        finally:
            if history is not None:
                history.close()

    async def _send_copy(
        self,
        group: DrivenReplica,
        target_replica: ReplicaId,
        node_id: NodeId,
        term: Term,
        snapshot: tuple[LogPosition, bytes] | None,
        history: HistoryCopy | None,
    ) -> LogPosition:
        log = group.log
        self._check_still_leading(group, term)
        copy_start = log.start
        log_state = b""
        if history is not None:
            copy_start = history.start
            log_state = history.log_state
        elif snapshot is None or snapshot[0].end == copy_start.end:
            log_state = log.log_state(copy_start.end)
        else:
            copy_start = snapshot[0]
        # A snapshot covers only committed entries, even if this leader's commit position is lower.
        copy_end = max(group.commit_end, copy_start.end if history is None else history.end_min)
        end_term = log.term_at(copy_end)
        if end_term is None:
            raise InstallRefused(f"[{copy_start.end}, {copy_end}) is not in the log")
        begin_message = InstallBegin(
            group_id=group.group_id,
            sender=group.replica_id,
            to=target_replica,
            term=term,
            install_id=self._random.getrandbits(63) | 1,
            start=copy_start,
            end=copy_end,
            membership=membership_at(group, copy_start.end),
            log_state=log_state,
            snapshot_bytes=None if snapshot is None else len(snapshot[1]),
            unconfirmed=not group.is_established_leader,
            history=b"" if history is None else history.manifest,
        )
        install_stream = await self._peers.open_install_stream(node_id)
        try:
            outgoing_install = _OutgoingInstall(
                group, install_stream, begin_message, self._settings.install_window_bytes
            )
            await install_stream.send(begin_message)
            if snapshot is not None:
                await self._send_snapshot(outgoing_install, snapshot[1])
            if history is not None:
                await self._send_history(outgoing_install, history)
            await self._send_log(outgoing_install)
            await outgoing_install.wait_done()
        finally:
            group.install_progress.pop(target_replica, None)
            install_stream.cancel()
        return LogPosition(end_term, copy_end)

    async def _send_snapshot(self, outgoing_install: _OutgoingInstall, snapshot: bytes) -> None:
        chunk_bytes = self._settings.install_chunk_bytes
        for chunk_start in range(0, len(snapshot), chunk_bytes):
            await outgoing_install.send(
                snapshot[chunk_start : chunk_start + chunk_bytes], snapshot=True
            )

    async def _send_history(self, outgoing_install: _OutgoingInstall, history: HistoryCopy) -> None:
        group = outgoing_install.group
        begin_message = outgoing_install.begin
        is_first_chunk = True
        while frames := await history.read(self._settings.install_chunk_bytes):
            self._check_still_leading(group, begin_message.term)
            if not group.membership.is_voter(begin_message.to):
                await self._rate_limiter.wait_to_send(len(frames))
            await outgoing_install.send(frames, history=True)
            if is_first_chunk:  # The receiver may have kept more from an interrupted attempt.
                history.skip_to(await outgoing_install.history_end())
            group.install_progress[begin_message.to] = history.read_end
            is_first_chunk = False

    async def _send_log(self, outgoing_install: _OutgoingInstall) -> None:
        group = outgoing_install.group
        begin_message = outgoing_install.begin
        position = begin_message.start.end
        while position < begin_message.end:
            self._check_still_leading(group, begin_message.term)
            frames = await group.log.read(
                position, begin_message.end, self._settings.install_chunk_bytes
            )
            entries, _ = self._codec.split(group.creation, frames)
            if not entries or entries[0].base != position:
                raise InvariantViolation(f"group {group.group_id}: nothing to copy at {position}")
            position = entries[-1].end
            if not group.membership.is_voter(begin_message.to):
                await self._rate_limiter.wait_to_send(len(frames))
            await outgoing_install.send(frames, last=position >= begin_message.end)
            group.install_progress[begin_message.to] = position
        if begin_message.start.end >= begin_message.end:
            await outgoing_install.send(b"", last=True)

    @staticmethod
    def _check_still_leading(group: DrivenReplica, term: Term) -> None:
        if not group.is_leader_in(term):
            raise InstallRefused(f"this node does not lead in term {term} any more")


class _OutgoingInstall:
    """Sends the chunks of one snapshot install, and limits how many bytes are unacknowledged.

    Invariant: `_sent_bytes - _acknowledged_bytes` never exceeds `_window_bytes` by more than one chunk.
    """

    def __init__(
        self, group: DrivenReplica, bulk: BulkSender, begin: InstallBegin, window_bytes: int
    ) -> None:
        self.group = group
        self.begin = begin
        self._bulk_stream = bulk
        self._window_bytes = window_bytes
        self._sent_bytes = 0
        self._acknowledged_bytes = 0

    async def send(
        self, data: bytes, *, snapshot: bool = False, history: bool = False, last: bool = False
    ) -> None:
        """Send one chunk, after waiting until the receiver has acknowledged enough earlier bytes."""
        while (
            self._sent_bytes
            and self._sent_bytes + len(data) - self._acknowledged_bytes > self._window_bytes
        ):
            await self._receive_progress()
        begin_message = self.begin
        self._sent_bytes += len(data)
        await self._bulk_stream.send(
            InstallChunk(
                begin_message.group_id,
                begin_message.to,
                begin_message.install_id,
                snapshot,
                data,
                last,
                history,
            )
        )

    async def history_end(self) -> Offset:
        """Wait until all sent chunks are acknowledged, and return the end of the receiver's history.

        The receiver may have kept a part of the history from an earlier, interrupted install.
        """
        progress = await self._receive_progress()
        while self._acknowledged_bytes < self._sent_bytes:
            progress = await self._receive_progress()
        return progress.history_end

    async def wait_done(self) -> None:
        """Wait until the receiver has durably stored the whole copy."""
        while not (await self._receive_progress()).done:
            pass

    async def _receive_progress(self) -> InstallProgress:
        async with asyncio.timeout(_ANSWER_TIMEOUT_S):
            progress = await self._bulk_stream.receive()
        if progress is None:
            raise InstallRefused("the receiver ended the stream")
        if progress.term > self.begin.term:
            self.group.step(HigherTermSeen(progress.term))
        if progress.failure or progress.install_id != self.begin.install_id:
            raise InstallRefused(progress.failure or "an answer to another copy")
        self._acknowledged_bytes = max(self._acknowledged_bytes, progress.received_bytes)
        return progress


def membership_at(group: DrivenReplica, position: Position) -> Membership:
    """Return the Raft group's members as of `position`, from the last membership entry below it."""
    memberships = group.log.memberships
    latest_membership = memberships[0][1]
    for entry_position, membership in memberships[1:]:
        if entry_position < position:
            latest_membership = membership
    return latest_membership
