"""The system tests that Google runs against its own service, from its Python client's source."""

import os

from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Suite
from tests.support.brokers import running_streamlog
from tests.support.processes.pubsub_gateway import gateway

VERSION = "2.44.1"


def install(job):
    install_requirements(job)
    download_source(job, "google_cloud_pubsub", VERSION, "tests")


def run(job):
    with running_streamlog(job.scratch) as cluster, gateway(cluster.bootstrap) as served:
        return run_pytest(
            job,
            *("tests/system.py", "-c", os.devnull, "--rootdir=.", "--disable-warnings"),
            # With the plugin `flaky`, some tests would get five attempts.
            *("-p", "dummy_credentials", "-p", "no:flaky", "--numprocesses=3"),
            environment={"PUBSUB_EMULATOR_HOST": served.address, "NO_GCE_CHECK": "true"},
        )


SUITE = Suite(
    title="google-cloud-pubsub",
    version=VERSION,
    protocol="Pub/Sub",
    covers="All of its system tests count, each with gRPC and with REST.",
    install=install,
    run=run,
)
