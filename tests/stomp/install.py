"""Downloads the programs that the suite needs, before it loses the network."""

import asyncio
import sys
from pathlib import Path

from benchmarks.peers import peer, rabbitmq
from tests.support.brokers import ROOT, install_node_program

CLIENTS = Path(__file__).with_name("clients")
STOMP_JS = ROOT / "var" / "stomp" / "stompjs"
SPRING = peer.CACHE / "spring-messaging-6.2.7"

if __name__ == "__main__":
    asyncio.run(rabbitmq.install_server())
    install_node_program(CLIENTS / "stompjs", STOMP_JS)
    if "--quick" not in sys.argv:
        asyncio.run(peer.install_jars(CLIENTS / "spring" / "pom.xml", SPRING.name))
