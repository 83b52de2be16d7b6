"""These workloads give RabbitMQ, Mosquitto and streamlog the same MQTT clients."""

from __future__ import annotations

import json
from pathlib import Path

from benchmarks.clients.process import Figures, call
from benchmarks.peers.peer import require
from benchmarks.platform import Platform
from benchmarks.processes import output_of, timed_runs
from benchmarks.system import System, counted
from benchmarks.workloads import Amounts

CONNECTIONS = 10_000
DEVICES = 1_000
PAIRS, WINDOW = 6, 100
PAUSE_S = 0.005
KEY = "sensors.#"
RELAY_SOURCE = Path(__file__).parent / "clients" / "mqtt_relay.go"


async def connections(system: System, _: Amounts) -> Figures:
    """Measure the largest node while one node holds many devices, and while they all reconnect."""
    return await _client(system, "hold", devices=CONNECTIONS, pids=system.pids())


async def ingest(system: System, amounts: Amounts) -> Figures:
    """Store readings in one replicated log, which is a topic's partition or a quorum queue."""
    load = {"devices": DEVICES, "seconds": amounts.amqp_s, "pids": system.pids()}
    if isinstance(system, Platform):
        async with system.topic("readings", 1) as topic, system.admin() as admin:
            await admin.declare_binding("amq.topic", topic, key=KEY, destination_kind="topic")
            figures = await _client(system, "ingest", **load)
            await admin.delete_binding("amq.topic", topic, key=KEY, destination_kind="topic")
            await system.read_back(topic, figures["records"])
    else:
        queue = {"addresses": system.amqp_addresses, "queue": "readings"}
        await call("amqp", "bind_quorum_queue", {}, key=KEY, **queue)
        figures = await _client(system, "ingest", **load)
        counted(await call("amqp", "delete", {}, **queue), figures["records"])
    return figures


async def relay(system: System, amounts: Amounts, *, qos: int) -> Figures:
    """Measure the rate from several publishers to their subscribers, and then the latency."""
    program, addresses = system.directory / RELAY_SOURCE.stem, system.mqtt_addresses
    seconds = amounts.amqp_s / 2

    async def run(**options: object) -> Figures:
        options |= {"addresses": ",".join(addresses), "qos": qos}
        flags = [f"-{name}={value}" for name, value in options.items()]
        figures: Figures = json.loads(await output_of(program.name, [str(program), *flags]))
        return figures

    if not program.exists():
        require("go", "Go 1.26 or newer")
        await output_of("go build", ["go", "build", "-o", str(program), str(RELAY_SOURCE)])
    await system.settle()
    rates = await timed_runs(
        lambda count: run(pairs=PAIRS, window=WINDOW, messages=count), seconds, system.pids()
    )
    await system.settle()
    return rates | await run(
        pairs=len(addresses), pause=f"{PAUSE_S}s", messages=round(seconds / PAUSE_S)
    )


async def _client(system: System, function: str, **arguments: object) -> Figures:
    await system.settle()
    return await call("mqtt", function, {}, addresses=system.mqtt_addresses, **arguments)
