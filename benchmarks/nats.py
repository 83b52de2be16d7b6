"""This workload runs `nats bench` against NATS and streamlog."""

from __future__ import annotations

import asyncio
import csv
import secrets

import nats
from nats.errors import NoRespondersError

from benchmarks.clients.process import Figures
from benchmarks.peers.nats import CLI, install_cli
from benchmarks.processes import output_of, timed_runs
from benchmarks.system import System
from benchmarks.workloads import Amounts

RESPONDER_WITHIN_S = 20.0


async def requests(system: System, amounts: Amounts) -> Figures:
    """Send one request at a time through the first node to a responder on the last node."""
    subject, addresses = f"bench.{secrets.token_hex(4)}", system.nats_addresses
    report_file = system.directory / f"{subject}.csv"

    async def request(count: int) -> Figures:
        options = "--size=100B", f"--msgs={count}", f"--csv={report_file}"
        await _bench(addresses[0], "request", subject, *options)
        (report,) = csv.DictReader(report_file.read_text().splitlines())
        return {
            "records_per_s": float(report["MsgsPerSec"]),
            **{f"p{p}_ms": float(report[f"P{p}LatencyMicroSecs"]) / 1e3 for p in (50, 99)},
        }

    await install_cli()
    responder = asyncio.create_task(_bench(addresses[-1], "serve", subject))
    try:
        await _await_responder(addresses[0], subject)
        await system.settle()
        return await timed_runs(request, amounts.amqp_s / 2, system.pids())
    finally:
        responder.cancel()
        await asyncio.wait([responder])


async def _await_responder(address: str, subject: str) -> None:
    """Wait until a request gets a reply, because `nats bench` ends at the first one that does not."""
    async with (
        asyncio.timeout(RESPONDER_WITHIN_S),
        await nats.connect(address, allow_reconnect=False) as connection,
    ):
        while True:
            try:
                await connection.request(subject, timeout=RESPONDER_WITHIN_S)
                return
            except NoRespondersError:
                await asyncio.sleep(0.05)


async def _bench(address: str, *words: str) -> None:
    command = [str(CLI), "--no-context", f"--server=nats://{address}", "bench", "service"]
    # The command creates a folder for plugins, which would otherwise be in the user's own data.
    await output_of(
        "nats bench", [*command, *words, "--no-progress"], XDG_DATA_HOME=str(CLI.parent / "data")
    )
