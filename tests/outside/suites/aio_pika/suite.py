"""The tests in the source package of aio-pika."""

import os

from tests.outside.amqp_brokers import RABBITMQ, instead_of_docker
from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Suite

VERSION = "10.2.1"


def install(job):
    install_requirements(job)
    download_source(job, "aio-pika", VERSION, "tests")


def run(job):
    with instead_of_docker(job) as environment:
        options = "-c", os.devnull, "--rootdir=.", "--disable-warnings", "-p", "without_docker"
        # Python 3.11 can crash pytest while it formats a traceback of these tests in another way.
        return run_pytest(job, *options, "--tb=native", "tests", environment=environment)


SUITE = Suite(
    title="aio-pika",
    version=VERSION,
    protocol="AMQP 0-9-1",
    covers="All its tests that use a broker count, including those of TLS and of a broker that is"
    " killed. The kill comes 0.3 s after a test asks for it, because a message that was acknowledged"
    " at the moment of a crash is delivered again.",
    install=install,
    run=run,
    original=RABBITMQ,
)
