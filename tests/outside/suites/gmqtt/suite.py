"""The tests in gmqtt's source package that need a broker."""

import os

from tests.mqtt.brokers import PORT, running_on_default_port
from tests.mqtt.install import install_mosquitto
from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Original, Suite

VERSION = "0.8.0"


def install(job):
    install_requirements(job)
    download_source(job, "gmqtt", VERSION, "tests")


def run(job):
    # With a TOKEN, the tests would choose a public broker.
    environment = {"TOKEN": "", "HOST": "127.0.0.1", "PORT": str(PORT), "USERNAME": ""}
    with running_on_default_port(job.scratch, original=job.original):
        return run_pytest(
            job,
            *("tests/test_mqtt5.py", "-c", os.devnull, "--rootdir=.", "--confcutdir=."),
            *("--timeout=120", "-o", "asyncio_default_fixture_loop_scope=function"),
            environment=environment,
        )


SUITE = Suite(
    title="gmqtt",
    version=VERSION,
    protocol="MQTT",
    covers="All its tests that need a broker count. Most of them use MQTT 5.",
    install=install,
    run=run,
    original=Original("Mosquitto 2.0.11", install_mosquitto),
)
