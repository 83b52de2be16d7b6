"""Builds and runs the programs in java/ and go/.

Run this module to build them, before the suite loses the network.
"""

import asyncio
import re
import subprocess
import zlib
from contextlib import contextmanager
from pathlib import Path

from benchmarks.peers import peer
from tests.support.brokers import ROOT, WAIT_S, background

SOURCES = Path(__file__).parent
POM = SOURCES / "java" / "pom.xml"
JARS = peer.CACHE / f"jms-{zlib.crc32(POM.read_bytes()):08x}"
BUILT = ROOT / "var" / "jms"
GO_SCENARIOS = BUILT / "go-scenarios"
JAVA_OPTIONS = "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"
JAVA = ["java", *JAVA_OPTIONS, "-cp", f"{JARS}/*:{BUILT}", f"-Dwait.ms={WAIT_S * 1000:.0f}"]


def scenarios_of(*classes):
    """Return the public methods of Java classes, each as CLASS.METHOD."""
    return [
        f"{name}.{method}"
        for name in classes
        for method in re.findall(
            r"public void (\w+)\(\)", POM.with_name(f"{name}.java").read_text()
        )
    ]


class Jvm:
    """Runs one scenario after another. The other side is `main` in Scenario.java."""

    def __init__(self, process):
        self._process = process

    def run(self, scenario, broker, on_hand_over=print):
        """Run a scenario, and call the function with each text that it passes to `handOver`."""
        answer = self._ask(*scenario.split("."), broker.name, *broker.urls)
        failure = None
        while answer.startswith("> "):
            try:
                on_hand_over(answer[2:])
            except Exception as error:  # The scenario must still end before the next one begins.
                failure = failure or error
            answer = self._ask()
        if failure or answer != "ok":
            raise failure or AssertionError(answer.replace("\f", "\n") or "The JVM has ended.")

    def _ask(self, *words):
        print(*words, file=self._process.stdin, flush=True)
        return self._process.stdout.readline().strip()


@contextmanager
def running_jvm():
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with background([*JAVA, "Scenario"], text=True, **pipes) as process:
        yield Jvm(process)


def compile_java(jars, folder, *sources):
    options = "-J-XX:TieredStopAtLevel=1", "-proc:none", "-encoding", "UTF-8", "-cp", f"{jars}/*"
    subprocess.run(["javac", *options, "-d", folder, *sources], check=True)


async def build_java():
    await peer.install_jars(POM, JARS.name)
    compile_java(JARS, BUILT, *POM.parent.glob("*.java"))


def build():
    asyncio.run(build_java())
    peer.require("go", "Go")
    subprocess.run(["go", "test", "-c", "-o", GO_SCENARIOS], cwd=SOURCES / "go", check=True)


if __name__ == "__main__":
    build()
