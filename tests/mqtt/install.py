"""Downloads the programs that the suite needs, before it loses the network."""

import asyncio
from pathlib import Path

from benchmarks.peers import mosquitto
from tests.support.brokers import ROOT, install_node_program, unpack_debian_packages

MQTT_JS = ROOT / "var" / "mqtt" / "mqttjs"
DEBIAN = ROOT / "var" / "mqtt" / "debian"
"""Holds Debian's Mosquitto. It is older than conda-forge's, but only it supports WebSocket."""


async def install_mosquitto():
    """Download both builds of Mosquitto."""
    await mosquitto.install()
    unpack_debian_packages(DEBIAN, "mosquitto", "libdlt2", "libwrap0")


if __name__ == "__main__":
    asyncio.run(install_mosquitto())
    install_node_program(Path(__file__).with_name("clients") / "mqttjs", MQTT_JS)
