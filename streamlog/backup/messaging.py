"""Saves and restores the entries of the messaging catalog that do not depend on a running node."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from itertools import groupby

from google.protobuf.message import DecodeError

from streamlog.backup.v1.state_pb2 import State
from streamlog.messaging.catalog.state import CatalogState, decode_entry
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.hub.backup import backup_pieces
from streamlog.messaging.v1.catalog_pb2 import ACTION_DECLARE
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    TOPIC,
    CatalogBinding,
    CatalogEntry,
    CatalogExchange,
    CatalogQueue,
    CatalogVirtualHost,
    entry_key,
)


def export_messaging_catalog(stored: CatalogState) -> Iterator[State]:
    """Yield virtual hosts, exchanges, queues and bindings, and then MQTT state, for a backup.

    An entry that is not saved yields an empty piece, so that each step of the iterator is quick.
    """
    for bucket in stored.buckets:
        for data in bucket.values():
            entry = decode_entry(data)
            if isinstance(entry, CatalogBinding) and entry.kind == QUEUE:
                key = entry_key(CatalogQueue(entry.vhost, entry.destination))
                entry = decode_entry(stored.buckets[key[0]][key])
            yield State(messaging=[data] if _belongs_in_backup(entry) else [])
    nothing = State()
    for piece in backup_pieces(stored):
        yield nothing if piece is None else State(hub=[piece])


async def restore_catalog(core: MessagingCore, saved: Sequence[bytes]) -> None:
    """Declare the virtual hosts, exchanges, queues and bindings of a backup. Raises StreamlogError.

    Each entry must come after the entries that it depends on.
    """
    entries = list(map(decode_saved_entry, saved))
    await core.current_topology()
    for _, alike in groupby(entries, type):
        commands = (core.mirror.execute(ACTION_DECLARE, each) for each in alike)
        for result in await asyncio.gather(*commands, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result


def _belongs_in_backup(entry: CatalogEntry) -> bool:
    if isinstance(entry, CatalogQueue):
        return bool(entry.queue_id) and not (entry.node or entry.member or entry.session)
    if isinstance(entry, CatalogBinding):  # The hub makes its own bindings again.
        return entry.kind in (QUEUE, EXCHANGE, TOPIC)
    return isinstance(entry, CatalogVirtualHost | CatalogExchange)


def decode_saved_entry(data: bytes) -> CatalogEntry:
    """Decode and validate a backup's virtual host, exchange, queue or binding. Raises StreamlogError.

    An invalid entry must be refused here, because it would stop the messaging catalog's leader.
    """
    try:
        entry = decode_entry(data)
        arguments = json.loads(getattr(entry, "arguments", "{}"))
    except (DecodeError, ValueError) as error:
        why = f"a saved entry of the messaging catalog cannot be read: {error}"
        raise StreamlogError(Reason.INVALID_REQUEST, why) from None
    if not (_belongs_in_backup(entry) and isinstance(arguments, dict)):
        why = f"{entry!r:.300} is not a valid virtual host, exchange, stored queue or binding"
        raise StreamlogError(Reason.INVALID_REQUEST, why)
    return entry
