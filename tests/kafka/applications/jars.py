"""The folders of the applications' jars, and the files that pin them."""

import asyncio
from pathlib import Path

from benchmarks.peers import kafka
from benchmarks.peers.peer import CACHE, install_jars

APPLICATIONS = CACHE / f"kafka-applications-{kafka.VERSION}"
DEBEZIUM = CACHE / "debezium-3.7.1"
FLINK = CACHE / "flink-2.2.1"
POMS = {
    APPLICATIONS: "kafka-applications-pom.xml",
    DEBEZIUM: "debezium-pom.xml",
    FLINK: "flink-pom.xml",
}


def install(folder):
    """Download the jars of one folder, unless the cache has them."""
    asyncio.run(install_jars(Path(__file__).with_name(POMS[folder]), folder.name))
