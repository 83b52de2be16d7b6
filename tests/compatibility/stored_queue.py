"""A queue in an archive: with a purged, a redriven and a waiting dead letter."""

import asyncio

from streamlog.client import Client
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import WAIT_SECONDS

QUEUE, DEAD_LETTERS = "work", "work.dlq"


async def fill_queue(bootstrap: str) -> None:
    async with asyncio.timeout(WAIT_SECONDS), Client(bootstrap, policy=PATIENT) as client:
        admin, queue = client.admin(), client.queue(QUEUE)
        await admin.create_queue(QUEUE, topic="trimmed")
        for number in range(3):
            await queue.reject(await queue.receive(), number)
        while len(await admin.list_dead_letters(QUEUE)) < 3:
            await asyncio.sleep(0.05)
        await admin.purge_queue(QUEUE)
        await admin.purge_dead_letters(QUEUE, limit=1)
        await admin.redrive_dead_letters(QUEUE, limit=1)


async def check_queue(bootstrap: str) -> None:
    async with asyncio.timeout(WAIT_SECONDS), Client(bootstrap, policy=PATIENT) as client:
        (letter,) = await client.admin().list_dead_letters(QUEUE)
        (message,) = await client.queue(QUEUE).receive(9)
        assert (letter.error, message.topic) == ("2", "trimmed")
        await message.ack()
