"""Keeps the files of a snapshot install that was interrupted while it received a log's history.

The history holds the log's cleaned records. A part of it is not a usable log, so it cannot replace
the log as other partial copies do. It is kept for a short time instead, and the leader's next
attempt continues it.

Invariant: a kept part is continued only by the same leader, with the same history.
Invariant: it is deleted once the log gets entries in another way, so that no erasure misses it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from replication.errors import ReplicationError
from replication.log import LogInstaller
from replication.tasks import TaskOwner, cancel_and_wait
from replication.transport.messages import InstallBegin
from replication.types import GroupId

if TYPE_CHECKING:
    from replication.multiraft.group import RaftGroup

CHECK_INTERVAL_S: Final = 0.25
KEEP_SUSPENDED_S: Final = 120.0


@dataclass(slots=True)
class _SuspendedInstall:
    group: RaftGroup
    begin: InstallBegin
    installer: LogInstaller | None
    """The installer that holds the partly received files.

    It is None once a new install attempt has taken it over, or the deletion of its files has begun.
    """
    task: asyncio.Task[None] | None = None

    def is_continued_by(self, group: RaftGroup, begin_message: InstallBegin) -> bool:
        original_begin = self.begin
        normalized_begin_message = replace(
            begin_message,
            install_id=original_begin.install_id,
            term=original_begin.term,
            end=original_begin.end,
        )
        return (
            group is self.group
            and replace(normalized_begin_message, unconfirmed=original_begin.unconfirmed)
            == original_begin
        )

    async def delete(self) -> None:
        installer = self.installer
        self.installer = None
        if installer is not None:
            with suppress(ReplicationError):  # The storage reports its own failure.
                await installer.abort()


class SuspendedInstalls:
    """Keeps the files of a node's interrupted snapshot installs, so that the leader can resume them.

    Each Raft group has at most one such install.
    """

    def __init__(self, tasks: TaskOwner) -> None:
        self._tasks = tasks
        self._install_by_group: dict[GroupId, _SuspendedInstall] = {}

    def add(self, group: RaftGroup, begin: InstallBegin, installer: LogInstaller) -> bool:
        """Keep an interrupted install for a later attempt. Return False if it cannot be resumed.

        The installer's last write must have completed.
        """
        if not installer.history_end or installer.end != begin.start or begin.snapshot_bytes:
            return False
        suspended_install = _SuspendedInstall(group, begin, installer)
        task_name = f"keep a part of the history of group {group.group_id}"
        suspended_install.task = self._tasks.start(
            self._keep_until_expired(suspended_install), task_name
        )
        if suspended_install.task is not None:
            self._install_by_group[group.group_id] = suspended_install
        return suspended_install.task is not None

    async def resume_or_discard(
        self, group: RaftGroup, begin_message: InstallBegin
    ) -> LogInstaller | None:
        """Return the installer of the group's interrupted install, if the new attempt can continue it.

        Otherwise delete the files of the interrupted install, if any, and return None.
        """
        if (suspended_install := self._install_by_group.get(group.group_id)) is None:
            return None
        installer = (
            suspended_install.installer
            if suspended_install.is_continued_by(group, begin_message)
            else None
        )
        if installer and suspended_install.task:
            suspended_install.installer = None
            suspended_install.task.cancel()
        else:
            await cancel_and_wait(suspended_install.task)
            await (
                suspended_install.delete()
            )  # A task that is cancelled before its first step does nothing.
        self._install_by_group.pop(group.group_id, None)
        return installer

    async def _keep_until_expired(self, suspended_install: _SuspendedInstall) -> None:
        group = suspended_install.group
        log_end = suspended_install.group.log.end
        try:
            for _ in range(int(KEEP_SUSPENDED_S / CHECK_INTERVAL_S)):
                await asyncio.sleep(CHECK_INTERVAL_S)
                if group.failed is not None or group.log.end != log_end:
                    break
        finally:
            await suspended_install.delete()
            if self._install_by_group.get(group.group_id) is suspended_install:
                del self._install_by_group[group.group_id]
