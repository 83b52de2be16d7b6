"""The compacted topic of an archive: a history, a tombstone, an erasure and a start inside a batch."""

import asyncio

from streamlog.client import Client
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import WAIT_SECONDS

COMPACTED = "compacted"
AT_REST = {"delete.retention.ms": "36500d", "min.cleanable.dirty.ratio": "1"}
"""With these, nothing is removed when the archive is opened years later."""
MAX_LAG = "max.compaction.lag.ms"


async def fill_compacted(bootstrap):
    """Leave the offsets 2, 4 and 5 in the history, and two records of one key in the Raft log."""
    async with Client(bootstrap, policy=PATIENT) as client:
        admin, producer = client.admin(), client.producer()
        config = {"cleanup.policy": "compact", **AT_REST}
        await admin.create_topic(COMPACTED, partitions=1, replication_factor=3, config=config)
        keys = [b"trimmed", b"changed", b"kept", b"deleted", b"changed", b"deleted", b"erased"]
        records = [(key, None if at == 5 else b"%d" % at) for at, key in enumerate(keys)]
        await producer.append_batch(COMPACTED, 0, records)
        await compact(client, [0, 2, 4, 5, 6])
        await admin.erase_keys(COMPACTED, [b"erased"])
        await _until_left(client, [0, 2, 4, 5])
        await admin.trim({(COMPACTED, 0): 1})
        await producer.append_batch(COMPACTED, 0, [(b"new", b"7"), (b"new", b"8")])
        assert await _offsets(client) == [2, 4, 5, 7, 8]


async def check_compacted(bootstrap):
    """The stored history takes part in a new compaction."""
    async with Client(bootstrap, policy=PATIENT) as client:
        await client.producer().append_batch(COMPACTED, 0, [(b"kept", b"9")])
        await compact(client, [4, 5, 8, 9])
        await client.admin().delete_topic(COMPACTED)


async def compact(client, offsets):
    await client.admin().alter_topic(COMPACTED, config={MAX_LAG: "1s"})
    await _until_left(client, offsets)
    await client.admin().alter_topic(COMPACTED, unset=[MAX_LAG])


async def _until_left(client, offsets):
    async with asyncio.timeout(WAIT_SECONDS):
        while await _offsets(client) != offsets:
            await asyncio.sleep(0.1)


async def _offsets(client):
    return [record.offset async for record in client.read(COMPACTED)]
