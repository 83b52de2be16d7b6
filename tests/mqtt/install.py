"""Downloads the programs that the suite needs, before it loses the network."""

import asyncio
import subprocess
import tempfile
from pathlib import Path

from benchmarks.peers import mosquitto
from benchmarks.peers.peer import require
from tests.support.brokers import ROOT, install_node_program

MQTT_JS = ROOT / "var" / "mqtt" / "mqttjs"
DEBIAN = ROOT / "var" / "mqtt" / "debian"
"""Holds Debian's Mosquitto. It is older than conda-forge's, but only it supports WebSocket."""


def unpack_debians_mosquitto():
    """Unpack the packages without installing them, because that would start a server."""
    require("apt-get", "Debian 12")
    with tempfile.TemporaryDirectory(dir=DEBIAN.parent) as scratch:
        download = ["apt-get", "download", "-qq", "mosquitto", "libdlt2", "libwrap0"]
        subprocess.run(download, cwd=scratch, check=True)
        for package in Path(scratch).glob("*.deb"):
            subprocess.run(["dpkg", "-x", package, "files"], cwd=scratch, check=True)
        Path(scratch, "files").rename(DEBIAN)


if __name__ == "__main__":
    asyncio.run(mosquitto.install())
    install_node_program(Path(__file__).with_name("clients") / "mqttjs", MQTT_JS)
    if not DEBIAN.exists():
        unpack_debians_mosquitto()
