"""examples/bank.py on three real nodes, while its bookkeepers and the nodes are killed."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

from examples import bank
from streamlog.client import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENT

BOOKKEEPER = """
import asyncio, os, signal, sys
from examples import bank
from streamlog.client import Client, Transaction

addresses, name, fatal = sys.argv[1], sys.argv[2], [int(sys.argv[3])]
commit = Transaction._commit

async def commit_or_die(tx):
    # Random kills seldom hit the moment when records and offsets are stored but not committed.
    if not tx._is_empty:
        fatal[0] -= 1
        if not fatal[0]:
            await tx._writer.flush()
            os.kill(os.getpid(), signal.SIGKILL)
    await commit(tx)

async def main():
    async with Client(addresses) as client:
        await bank.keep_books(client, "bank", name)

Transaction._commit = commit_or_die
asyncio.run(main())
"""
PER_STEP, STEPS = 1_000, 4


class Bookkeepers:
    """Two processes, which are started again whenever they end."""

    def __init__(self, addresses):
        self._addresses, self.ends = addresses, []
        self.running = {name: self._start(name, 3) for name in "ab"}

    def _start(self, name, fatal_commit=0):
        command = [sys.executable, "-c", BOOKKEEPER, self._addresses, name, str(fatal_commit)]
        return subprocess.Popen(command, cwd=Path(__file__).parents[2])

    async def supervise(self):
        while True:
            await asyncio.sleep(0.05)
            for name, process in self.running.items():
                if (code := process.poll()) is not None:
                    assert code == -9, "a bookkeeper ended by itself"
                    self.ends.append(name)
                    self.running[name] = self._start(name)

    def stop(self):
        for process in self.running.values():
            process.kill()
            process.wait()


async def run_bank(cluster, client, keepers):
    transfers, auditor = bank.transfers(PER_STEP * STEPS), bank.Auditor()
    customer = client.producer(value_serializer=bank.to_json, batch_bytes=4_096)

    async def booked(least):
        while len(auditor.booked) < least:
            await asyncio.sleep(0.005)

    async with asyncio.timeout(240), asyncio.TaskGroup() as tasks:
        supervisor = tasks.create_task(keepers.supervise())
        audit = tasks.create_task(auditor.follow(client, "bank", len(transfers)))
        for step in range(STEPS):
            await customer.send_many("bank-transfers", transfers[step * PER_STEP :][:PER_STEP])
            await booked(step * PER_STEP + 1)
            if step in (1, 2):
                cluster.kill(step)
                keepers.running["ab"[step - 1]].kill()
                await cluster.restart(step)
        await audit
        supervisor.cancel()
    return transfers, auditor


async def test_the_total_never_changes_while_nodes_and_bookkeepers_are_killed(tmp_path):
    cluster, keepers = LocalCluster(tmp_path, 3), None
    try:
        await cluster.start()
        async with Client(cluster.bootstrap, policy=PATIENT) as client:
            for topic in ("bank-transfers", "bank-ledger"):
                await client.admin().create_topic(topic, partitions=4, replication_factor=3)
            keepers = Bookkeepers(cluster.bootstrap)
            transfers, auditor = await run_bank(cluster, client, keepers)
            ledger = [json.loads(record.value) async for record in client.read("bank-ledger")]
    finally:
        if keepers is not None:
            keepers.stop()
        cluster.kill_all()
    expected = [bank.OPENING_BALANCE] * bank.ACCOUNTS
    for each in transfers:
        expected[each["from"]] -= each["amount"]
        expected[each["to"]] += each["amount"]
    assert (auditor.balances, auditor.halves) == (expected, {})
    assert (len(ledger), sum(entry["change"] for entry in ledger)) == (2 * len(transfers), 0)
    assert len(keepers.ends) >= 2
