"""Move money between 1,000 accounts with a pipeline, and check that the total never changes.

A customer writes transfers. A pipeline books each of them as a debit and a credit, which usually go
to different partitions of the ledger. An auditor keeps the balances from the ledger. Any process
may be killed: tests/integration/test_bank_under_faults.py kills bookkeepers and nodes.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Iterator
from typing import Any
from uuid import uuid4

from examples.target import bootstrap, make_topic
from streamlog.client import Client, ConsumerRecord

ACCOUNTS, OPENING_BALANCE = 1_000, 100
TOTAL = ACCOUNTS * OPENING_BALANCE


def transfers(count: int) -> list[dict[str, int]]:
    """Make up some transfers. Accounts may be overdrawn."""
    draw = random.Random(count).randrange
    return [
        {"id": number, "from": draw(ACCOUNTS), "to": draw(ACCOUNTS), "amount": draw(1, 50)}
        for number in range(count)
    ]


def to_json(value: object) -> bytes:
    """Serialize a record's value."""
    return json.dumps(value).encode()


def book(record: ConsumerRecord) -> Iterator[tuple[bytes, dict[str, int]]]:
    """Turn a transfer into its debit and its credit, each under the key of its account."""
    transfer: Any = record.value
    for side, sign in (("from", -1), ("to", 1)):
        account, change = transfer[side], sign * transfer["amount"]
        yield b"%d" % account, {"transfer": transfer["id"], "account": account, "change": change}


async def keep_books(client: Client, bank: str, name: str) -> None:
    """Book transfers until cancelled. Several bookkeepers with different names share the work."""
    await client.pipeline(
        f"{bank}-transfers",
        f"{bank}-ledger",
        book,
        group=bank,
        instance_id=name,
        max_records=100,
        consumer_options={"value_deserializer": json.loads},
        producer_options={"value_serializer": to_json},
    ).run()


class Auditor:
    """Keeps the balances, and fails if a transfer is booked twice or money appears or disappears."""

    def __init__(self) -> None:
        self.balances = [OPENING_BALANCE] * ACCOUNTS
        self.booked: set[int] = set()
        self.halves: dict[int, dict[str, int]] = {}
        """The entries whose other half has not been read. Partitions are read independently."""

    async def follow(self, client: Client, bank: str, count: int) -> None:
        """Read the ledger until this many transfers are booked."""
        async with client.consumer(value_deserializer=json.loads) as ledger:
            numbers = await ledger.partitions_for(topic := f"{bank}-ledger")
            ledger.assign([(topic, number) for number in numbers], start="earliest")
            async for record in ledger:
                self.enter(record.value)
                if len(self.booked) == count:
                    return

    def enter(self, entry: Any) -> None:
        """Apply a transfer as soon as both of its entries have been read."""
        transfer = entry["transfer"]
        if transfer in self.booked:
            raise AssertionError(f"transfer {transfer} was booked twice")
        if transfer not in self.halves:
            self.halves[transfer] = entry
            return
        for half in (self.halves.pop(transfer), entry):
            self.balances[half["account"]] += half["change"]
        self.booked.add(transfer)
        if sum(self.balances) != TOTAL:
            raise AssertionError(f"the total is {sum(self.balances)} after transfer {transfer}")


async def main(addresses: str, bank: str) -> None:
    """Run a customer, two bookkeepers and the auditor."""
    async with Client(addresses) as client:
        async with client.producer(value_serializer=to_json) as customer:
            count = await customer.send_many(f"{bank}-transfers", transfers(2_000))
        auditor = Auditor()
        async with asyncio.TaskGroup() as tasks:
            keepers = [tasks.create_task(keep_books(client, bank, name)) for name in ("a", "b")]
            await auditor.follow(client, bank, count)
            for keeper in keepers:
                keeper.cancel()
    print(f"{len(auditor.booked)} transfers are booked, and the total was always {TOTAL}")


if __name__ == "__main__":
    nodes, new_bank = bootstrap(__doc__), f"bank-{uuid4().hex[:8]}"
    make_topic(nodes, f"{new_bank}-transfers", 4)
    make_topic(nodes, f"{new_bank}-ledger", 4)
    asyncio.run(main(nodes, new_bank))
