"""The integration tests of kombu's transport for AMQP, which Celery uses."""

import os

from tests.outside.amqp_brokers import RABBITMQ, running
from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Suite

VERSION = "5.7.0"


def install(job):
    install_requirements(job)
    download_source(job, "kombu", VERSION, "t")


def run(job):
    with running(job):
        options = "-c", os.devnull, "--rootdir=.", "--disable-warnings"
        return run_pytest(
            job, *options, "-o", "python_classes=test_*", "t/integration/test_py_amqp.py"
        )


SUITE = Suite(
    title="kombu",
    version=VERSION,
    protocol="AMQP 0-9-1",
    covers="All integration tests of its transport `pyamqp` count.",
    install=install,
    run=run,
    original=RABBITMQ,
)
