"""The integration tests of RabbitMQ's client for Go."""

import re

from tests.outside.amqp_brokers import RABBITMQ, management_api, running
from tests.outside.go_suites import build_tests, run_tests
from tests.outside.suite import Suite


def install(job):
    build_tests(job, "github.com/rabbitmq/amqp091-go", "-tags=integration")


def run(job):
    sources = [each.read_text() for each in (job.downloads / "source").glob("*_test.go")]
    integration = "".join(each for each in sources if "//go:build integration" in each)
    tests = re.findall(r"(?m)^func (Test\w+)\(t ", integration)
    with running(job) as broker, management_api(job, broker):
        environment = {"AMQP_URL": f"amqp://guest:guest@127.0.0.1:{broker.port}/"}
        return run_tests(job, counted=f"^({'|'.join(tests)})$", environment=environment)


SUITE = Suite(
    title="amqp091-go",
    version="1.17.0",
    protocol="AMQP 0-9-1",
    covers="All its integration tests count.",
    install=install,
    run=run,
    original=RABBITMQ,
)
