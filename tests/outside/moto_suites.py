"""Installs and runs moto's tests of one AWS service, in its server mode, against the SQS gateway."""

from __future__ import annotations

import os
from unittest.mock import patch

from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Job, Outcomes
from tests.support.brokers import running_streamlog
from tests.support.processes.sqs_gateway import aws_variables, gateway

VERSION = "5.2.7"
URL = "http://localhost:5000"
"""The tests compare URLs with this."""


def install(job: Job) -> None:
    """Install moto, whose helpers the tests import, and download the tests."""
    install_requirements(job)
    download_source(job, "moto", VERSION, "tests")


def run_files(job: Job, folder: str, *left_out: str) -> Outcomes:
    """Run a folder of moto's tests, apart from the files that are named."""
    variables = aws_variables(URL) | {
        "TEST_SERVER_MODE": "true",
        "TEST_SERVER_MODE_ENDPOINT": URL,
        "MOTO_CALL_RESET_API": "false",
    }
    with (
        running_streamlog(job.scratch, nodes=1) as cluster,
        gateway(cluster.bootstrap, "--no-signatures", listen="127.0.0.1:5000"),
        patch.dict(os.environ, variables, clear=True),
    ):
        return run_pytest(
            job,
            *(f"tests/{folder}", *(f"--ignore=tests/{folder}/{each}" for each in left_out)),
            *("-c", os.devnull, "--rootdir=.", "--disable-warnings", "-p", "moto_reset"),
        )
