"""The follower's side of a snapshot install: receiving a copy of the leader's log.

The copy is built next to the log, and replaces it in one durable step before the final response.
The replica accepts no entries during the install, because anything that it acknowledged would
disappear with the old log. For the same reason, it refuses a copy in these cases:

- The log has entries of the sender's term beyond the end of the copy.
- The copy ends below the replica's commit position.
- An earlier leader may have committed more than the copy contains (`unconfirmed`), and this replica
  may have acknowledged those entries.

An interrupted install is not wasted. The received part is committed, so it replaces the log as a
shorter copy if that loses nothing (`_may_install_partial_copy`). The leader then continues with ordinary appends. A
large copy therefore does not restart when the network fails or the leader changes. A copy that is
interrupted within its history is suspended instead (`suspended_installs`).

A newer install cancels an older one of the same group. Once a copy has begun to replace the log, it
cannot be cancelled, and it completes even if its stream breaks.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import TYPE_CHECKING

from replication.errors import LogCorrupt, ReplicationError
from replication.log import LogInstaller, ReplicaLog
from replication.multiraft.settings import ReplicationSettings
from replication.multiraft.suspended_installs import SuspendedInstalls
from replication.ports import CallFailed, StatusCode
from replication.raft.effects import Role
from replication.raft.events import LeaderHeartbeatReceived
from replication.tasks import TaskOwner, cancel_and_wait
from replication.transport.messages import (
    BulkReceiver,
    InstallBegin,
    InstallChunk,
    InstallProgress,
)
from replication.types import GroupId, NodeId, Offset, Position

if TYPE_CHECKING:
    from collections.abc import Mapping

    from replication.multiraft.group import RaftGroup


_LOG = logging.getLogger(__name__)


class _InstallRejected(Exception):
    """This replica refuses a snapshot install. The exception's message is sent to the leader."""


class _InstallInterrupted(_InstallRejected):
    """The leader ended the stream of a snapshot install before the whole log had arrived."""


class _IncomingInstall:
    """The state of one incoming snapshot install."""

    def __init__(self, task: asyncio.Task[None] | None) -> None:
        self.task = task
        self.is_finishing = False
        """Whether the received copy has begun to replace the log, after which it cannot be cancelled."""
        self.is_partial_copy_kept = False
        """Whether a separate task is installing a partial copy, after the receiving task ended."""


class InstallReceiver:
    """Receives the snapshot installs of all groups of a node.

    Invariant: `_running_installs` holds at most one running install per group. The group's `is_installing` is
    true exactly while it has one.
    """

    def __init__(
        self,
        groups: Mapping[GroupId, RaftGroup],
        settings: ReplicationSettings,
        tasks: TaskOwner,
    ) -> None:
        self._groups = groups
        self._settings = settings
        self._tasks = tasks
        self._running_installs: dict[GroupId, _IncomingInstall] = {}
        self._suspended_installs = SuspendedInstalls(tasks)

    async def receive(self, node_id: NodeId, bulk: BulkReceiver) -> None:
        """Receive one snapshot install from the node that opened this stream. Raises CallFailed."""
        begin_message = await bulk.receive()
        if not isinstance(begin_message, InstallBegin):
            raise CallFailed(StatusCode.INVALID_ARGUMENT, "a copy starts with InstallBegin")
        group = self._groups.get(begin_message.group_id)
        if group is None or group.failed is not None:
            await bulk.send(
                _failure_message(
                    begin_message, group, "this node has no running replica of the group"
                )
            )
            return
        earlier_install = self._running_installs.get(begin_message.group_id)
        if earlier_install is not None:
            if earlier_install.is_finishing:
                await bulk.send(
                    _failure_message(
                        begin_message, group, "an earlier copy is still replacing the log"
                    )
                )
                return
            await cancel_and_wait(earlier_install.task)
        completion_future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        task = self._tasks.start(
            self._run_install(group, node_id, begin_message, bulk, completion_future),
            f"receive group {begin_message.group_id}",
        )
        try:
            await completion_future if task is not None else None
        finally:
            # A copy that is already replacing the log must run to completion.
            running_install = self._running_installs.get(begin_message.group_id)
            if (
                running_install is None
                or running_install.task is not task
                or not running_install.is_finishing
            ):
                await cancel_and_wait(task)

    async def _run_install(
        self,
        group: RaftGroup,
        node_id: NodeId,
        begin_message: InstallBegin,
        install_stream: BulkReceiver,
        completion_future: asyncio.Future[None],
    ) -> None:
        install = _IncomingInstall(asyncio.current_task())
        try:
            if group.group_id in self._running_installs:
                raise _InstallRejected("another copy is under way")
            self._running_installs[group.group_id] = install
            try:
                _accept_install(group, node_id, begin_message)
                group.is_installing = True
                await self._receive_copy(group, begin_message, install_stream, install)
            finally:
                if not install.is_partial_copy_kept:
                    self._end_install(group)
        except (_InstallRejected, LogCorrupt) as error:
            await _try_to_send_progress(
                install_stream, _failure_message(begin_message, group, str(error))
            )
        except (CallFailed, ReplicationError):
            pass  # The stream broke, or the storage failed and reports that itself.
        finally:
            if not completion_future.done():
                completion_future.set_result(None)

    async def _receive_copy(
        self,
        group: RaftGroup,
        begin_message: InstallBegin,
        install_stream: BulkReceiver,
        install: _IncomingInstall,
    ) -> None:
        received_bytes = 0
        snapshot = None
        chunk: InstallChunk | None = None
        if begin_message.snapshot_bytes is not None:
            if begin_message.snapshot_bytes > self._settings.install_snapshot_bytes_max:
                raise _InstallRejected(
                    f"the snapshot has {begin_message.snapshot_bytes} bytes: at most "
                    f"{self._settings.install_snapshot_bytes_max} are accepted"
                )
            snapshot_chunks: list[bytes] = []
            while received_bytes < begin_message.snapshot_bytes:
                chunk = await _receive_chunk(install_stream, begin_message)
                if not chunk.snapshot:
                    raise _InstallRejected("the snapshot is shorter than its announced size")
                snapshot_chunks.append(chunk.data)
                received_bytes += len(chunk.data)
                await install_stream.send(_progress_message(begin_message, group, received_bytes))
            snapshot = b"".join(snapshot_chunks)
        installer = await self._suspended_installs.resume_or_discard(
            group, begin_message
        ) or await group.log.begin_install(
            begin_message.start,
            begin_message.membership,
            begin_message.log_state,
            snapshot,
            begin_message.history,
        )
        is_writing = False
        try:
            while True:
                chunk = await _receive_chunk(install_stream, begin_message)
                if chunk.snapshot:
                    raise _InstallRejected("the snapshot is longer than its announced size")
                is_writing = True
                if chunk.history:
                    await installer.write_history(chunk.data)
                elif chunk.data:
                    await installer.write(chunk.data)
                is_writing = False
                received_bytes = received_bytes + len(chunk.data)
                if chunk.last:
                    break
                await install_stream.send(
                    _progress_message(begin_message, group, received_bytes, installer.history_end)
                )
            _check_may_replace_log(group, begin_message)
        except (CallFailed, _InstallInterrupted, asyncio.CancelledError):
            is_partial_copy_kept = self._install_partial_copy(
                group, begin_message, installer, install
            )
            if not is_partial_copy_kept and (
                is_writing or not self._suspended_installs.add(group, begin_message, installer)
            ):
                await installer.abort()
            raise
        except BaseException:
            await installer.abort()
            raise
        install.is_finishing = True
        await self._replace_log(group, installer)
        await install_stream.send(
            _progress_message(begin_message, group, received_bytes, done=True)
        )

    def _install_partial_copy(
        self,
        group: RaftGroup,
        begin_message: InstallBegin,
        installer: LogInstaller,
        install: _IncomingInstall,
    ) -> bool:
        """Start replacing the log with the part of an interrupted snapshot install that has arrived.

        Return False if that part is not usable.
        """
        if not _may_install_partial_copy(group, begin_message, installer):
            return False

        async def work() -> None:
            try:
                await self._replace_log(group, installer)
            except ReplicationError:
                pass  # The storage failed and reports that itself.
            else:
                end_offset = group.creation.offset_at(group.log.end.end)
                _LOG.info("copy_kept", extra={"group": group.group_id, "end": end_offset})
            finally:
                self._end_install(group)

        install.is_finishing = install.is_partial_copy_kept = True
        if self._tasks.start(work(), f"keep the copy of group {group.group_id}") is None:
            install.is_finishing = install.is_partial_copy_kept = False  # The node is stopping.
        return install.is_partial_copy_kept

    def _end_install(self, group: RaftGroup) -> None:
        group.is_installing = False
        del self._running_installs[group.group_id]

    @staticmethod
    async def _replace_log(group: RaftGroup, installer: LogInstaller) -> None:
        await installer.finish()
        group.on_log_installed()


def _accept_install(group: RaftGroup, node_id: NodeId, begin_message: InstallBegin) -> None:
    """Adopt the leader's term, and check that its snapshot install may replace the local log.

    Raises _InstallRejected if it may not.
    """
    if begin_message.to != group.replica_id:
        raise _InstallRejected(
            f"replica {begin_message.to} is not here: replica {group.replica_id} is"
        )
    if begin_message.term < group.term or not group.accepts_message_from(
        begin_message.sender, node_id
    ):
        raise _InstallRejected(f"term {begin_message.term} is over")
    group.step(LeaderHeartbeatReceived(begin_message.sender, begin_message.term))
    _check_may_replace_log(group, begin_message)


def _check_may_replace_log(group: RaftGroup, begin_message: InstallBegin) -> None:
    log = group.log
    if (
        group.failed is not None
        or group.role is not Role.FOLLOWER
        or group.term != begin_message.term
    ):
        raise _InstallRejected(f"the replica is in term {group.term}")
    if log.lost:
        raise _InstallRejected(f"replica {group.replica_id} is lost: a new replica must replace it")
    is_damaged = log.needs_install or group.core.needs_install
    if begin_message.unconfirmed and (
        is_damaged or _may_match_leader_beyond_copy(log, begin_message)
    ):
        raise _InstallRejected("more may be committed than the copy has, and acknowledged here")
    if is_damaged:
        return
    if begin_message.end < group.commit_end:
        raise _InstallRejected(
            f"the copy ends at {begin_message.end}, below the commit {group.commit_end}"
        )
    if log.end.term == begin_message.term and log.end.end > begin_message.end:
        raise _InstallRejected(
            f"the log ends at {log.end.end} in that term, beyond {begin_message.end}"
        )


def _may_install_partial_copy(
    group: RaftGroup, begin_message: InstallBegin, installer: LogInstaller
) -> bool:
    """Return whether the received part of an interrupted snapshot install may replace the log.

    That part holds only committed entries, so it may come from an earlier term. It must reach further
    than the local log, and far enough for its history to be usable. A replica that has lost
    acknowledged entries needs the whole install.
    """
    log = group.log
    received_end = installer.end.end
    is_healthy_follower = group.failed is None and group.role is Role.FOLLOWER and not log.lost
    is_damaged = log.needs_install or group.core.needs_install
    end_to_exceed = max(begin_message.start.end, log.end.end, group.commit_end)
    return (
        is_healthy_follower
        and not is_damaged
        and received_end > end_to_exceed
        and installer.may_finish
    )


def _may_match_leader_beyond_copy(log: ReplicaLog, begin_message: InstallBegin) -> bool:
    """Return whether a snapshot install could discard local entries that the leader also has.

    Those would be entries beyond the end of the offered copy. The leader cannot have them if the two
    logs already differ at the copy's start.
    """
    if log.end.end <= begin_message.end:
        return False
    copy_start = begin_message.start
    return log.start.end > copy_start.end or log.term_at(copy_start.end) == copy_start.term


async def _receive_chunk(install_stream: BulkReceiver, begin_message: InstallBegin) -> InstallChunk:
    chunk = await install_stream.receive()
    if not isinstance(chunk, InstallChunk) or chunk.install_id != begin_message.install_id:
        if chunk is None:
            raise _InstallInterrupted("the copy was interrupted")
        raise _InstallRejected("the stream carries another copy")
    return chunk


def _progress_message(
    begin_message: InstallBegin,
    group: RaftGroup,
    received_bytes: int,
    history_end: int = 0,
    *,
    done: bool = False,
) -> InstallProgress:
    return InstallProgress(
        begin_message.group_id,
        group.replica_id,
        begin_message.install_id,
        group.term,
        received_bytes,
        done=done,
        end=begin_message.end if done else Position(0),
        history_end=Offset(history_end),
    )


def _failure_message(
    begin_message: InstallBegin, group: RaftGroup | None, reason: str
) -> InstallProgress:
    return InstallProgress(
        begin_message.group_id,
        begin_message.to,
        begin_message.install_id,
        begin_message.term if group is None else group.term,
        0,
        failure=reason,
    )


async def _try_to_send_progress(install_stream: BulkReceiver, progress: InstallProgress) -> None:
    with contextlib.suppress(CallFailed):
        await install_stream.send(progress)
