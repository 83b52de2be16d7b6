"""The tests in tests/kafka/applications, which run Kafka's applications while a node is killed."""

import asyncio
import sys
from pathlib import Path

from benchmarks.peers import kafka
from tests.kafka.applications import jars
from tests.outside.python_suites import run_pytest
from tests.outside.suite import Suite
from tests.support.brokers import ROOT


def install(_):
    asyncio.run(kafka.install())
    for folder in jars.POMS:
        jars.install(folder)


def run(job):
    options = "-p", "no:xdist", f"--basetemp={job.scratch / 'tests'}"
    return run_pytest(
        job, "tests/kafka/applications", *options, directory=ROOT, python=Path(sys.executable)
    )


SUITE = Suite(
    title="Streams, Connect and MirrorMaker 2 of Kafka",
    version=f"{kafka.VERSION}, with {jars.DEBEZIUM.name} and {jars.FLINK.name}",
    protocol="Kafka",
    covers="These are our tests of those applications, and each kills a node during its run.",
    install=install,
    run=run,
    timeout_s=3_600,
)
