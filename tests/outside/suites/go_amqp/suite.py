"""The integration tests of Microsoft's go-amqp."""

import re

from tests.jms import brokers
from tests.jms.programs import build_java
from tests.outside.go_suites import build_tests, run_tests
from tests.outside.suite import Original, Suite


def install(job):
    build_tests(job, "github.com/Azure/go-amqp")


def run(job):
    source = (job.downloads / "source" / "integration_test.go").read_text()
    counted = "|".join(re.findall(r"(?m)^func (Test\w+)", source))
    # The tests allow one second for each step. So they get a single node, which has already
    # created the internal topics that its first queue needs.
    with brokers.either(job.scratch, is_artemis=job.original, nodes=1) as broker:
        if broker.cluster:
            brokers.admin_shell(broker.cluster).ok("messaging", "queue", "create", "first")
        environment = {"AMQP_BROKER_ADDR": broker.urls[0]}
        return run_tests(job, counted=f"^({counted})$", environment=environment)


SUITE = Suite(
    title="go-amqp",
    version="1.7.0",
    protocol="AMQP 1.0",
    covers="All its integration tests count.",
    install=install,
    run=run,
    original=Original(brokers.ARTEMIS_NAME, build_java),
)
