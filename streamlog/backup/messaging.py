"""Saves and restores the messaging catalog's virtual hosts, exchanges, stored queues and bindings.

Entries that depend on a running node are left out.
"""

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


def export_messaging_catalog(catalog_state: CatalogState) -> Iterator[State]:
    """Yield virtual hosts, exchanges, queues and bindings, and then MQTT state, for a backup.

    An entry that is not saved yields an empty `State`, so that each step of the iterator is quick.
    """
    for bucket in catalog_state.buckets:
        for encoded_entry in bucket.values():
            entry = decode_entry(encoded_entry)
            if isinstance(entry, CatalogBinding) and entry.kind == QUEUE:
                queue_entry_key = entry_key(CatalogQueue(entry.vhost, entry.destination))
                entry = decode_entry(catalog_state.buckets[queue_entry_key[0]][queue_entry_key])
            yield State(messaging=[encoded_entry] if _belongs_in_backup(entry) else [])
    empty_piece = State()
    for hub_piece in backup_pieces(catalog_state):
        yield empty_piece if hub_piece is None else State(hub=[hub_piece])


async def restore_catalog(core: MessagingCore, saved_entries: Sequence[bytes]) -> None:
    """Declare the virtual hosts, exchanges, queues and bindings of a backup. Raises StreamlogError.

    Each entry must come after the entries that it depends on.
    """
    entries = list(map(decode_saved_entry, saved_entries))
    await core.current_topology()
    for _, same_type_entries in groupby(entries, type):
        commands = (core.mirror.execute(ACTION_DECLARE, entry) for entry in same_type_entries)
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
        error_message = f"a saved entry of the messaging catalog cannot be read: {error}"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message) from None
    if not (_belongs_in_backup(entry) and isinstance(arguments, dict)):
        error_message = (
            f"{entry!r:.300} is not a valid virtual host, exchange, stored queue or binding"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return entry
