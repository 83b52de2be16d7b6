"""The functional tests of Eclipse Paho's Go client, which speaks MQTT 3.1.1."""

import re

from tests.mqtt.brokers import running_on_default_port
from tests.mqtt.install import install_mosquitto
from tests.outside.go_suites import build_tests, run_tests
from tests.outside.suite import Original, Suite


def install(job):
    build_tests(job, "github.com/eclipse/paho.mqtt.golang")


def run(job):
    source = (job.downloads / "source" / "fvt_client_test.go").read_text()
    tests = "|".join(re.findall(r"(?m)^func (Test\w+)", source))
    with running_on_default_port(job.scratch, original=job.original):
        return run_tests(
            job,
            counted=f"^({tests})$",
            environment={"TEST_FVT_ADDR": "127.0.0.1"},
        )


SUITE = Suite(
    title="Paho for Go",
    version="1.5.1",
    protocol="MQTT",
    covers="All its functional tests of the client count. They use MQTT 3.1.1.",
    install=install,
    run=run,
    original=Original("Mosquitto 2.0.11", install_mosquitto),
)
