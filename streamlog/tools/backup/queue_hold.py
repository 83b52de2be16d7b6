"""Keeps stored queues from deleting the messages that a backup has yet to copy."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

from streamlog.backup.v1.backup_service_pb2 import HoldQueuesRequest, HoldQueuesResponse
from streamlog.client import ClientError
from streamlog.queues.trim_holds import HOLD_TIMEOUT_S
from streamlog.tools.backup.calls import BackupClient

CALL_TIMEOUT_S: Final = 5.0


@dataclass(slots=True)
class QueueHold:
    """A backup's request that broker queues keep their messages until the backup has copied them.

    The hold takes effect when the backup requests a snapshot with `hold_id`, if the cluster has a
    messaging catalog.
    """

    hold_id: int
    has_begun: bool = False
    is_needed: bool = True
    """Whether the backup includes any stored queue, or MQTT messages on disk."""


@asynccontextmanager
async def hold_queues(backup_client: BackupClient) -> AsyncIterator[QueueHold]:
    """Make broker queues keep their messages during the block, so that a backup can copy them.

    Yield the `QueueHold`, which takes effect when the backup takes a cut with its id. The hold is
    renewed in the background, and released after the block. If the block fails, it is left to expire.
    """
    hold = QueueHold(int.from_bytes(backup_client.environment.random_bytes(8)) or 1)

    async def send(*, release: bool) -> None:
        if hold.has_begun:
            request = HoldQueuesRequest(hold_id=hold.hold_id, release=release)
            with suppress(ClientError, TimeoutError):  # A lost hold only costs a later cut.
                async with asyncio.timeout(CALL_TIMEOUT_S):
                    await backup_client.call_any_node(request, HoldQueuesResponse)

    async def renew() -> None:
        while True:
            await asyncio.sleep(HOLD_TIMEOUT_S / 4)
            await send(release=not hold.is_needed)

    renewal_task = asyncio.create_task(renew())
    try:
        yield hold
    finally:
        renewal_task.cancel()
        await asyncio.gather(renewal_task, return_exceptions=True)
    await send(release=True)
