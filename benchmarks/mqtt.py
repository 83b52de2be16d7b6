"""These workloads give RabbitMQ, Mosquitto and streamlog the same MQTT clients."""

from __future__ import annotations

from benchmarks.clients.process import Figures, call
from benchmarks.platform import Platform
from benchmarks.system import System, counted
from benchmarks.workloads import Amounts

CONNECTIONS = 10_000
DEVICES = 1_000
PAIRS, WINDOW = 6, 100
PAUSE_S = 0.005
KEY = "sensors.#"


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
    """Measure the latency from a publisher to a subscriber, and then the rate of several pairs."""
    load = {"qos": qos, "seconds": amounts.amqp_s}
    times = await _client(system, "latency", pause_s=PAUSE_S, **load)
    return times | await _client(
        system, "relay", pairs=PAIRS, window=WINDOW, pids=system.pids(), **load
    )


async def _client(system: System, function: str, **arguments: object) -> Figures:
    await system.settle()
    return await call("mqtt", function, {}, addresses=system.mqtt_addresses, **arguments)
