"""The tests with which moto checks its imitation of SQS."""

from tests.outside import moto_suites
from tests.outside.suite import Suite

OTHER_SERVICES = "authentication", "multiaccount", "integration", "cloudformation"
"""These files test IAM, accounts, Lambda and CloudFormation."""


def run(job):
    others = (f"test_sqs_{each}.py" for each in OTHER_SERVICES)
    return moto_suites.run_files(job, "test_sqs", "test_server.py", *others)


SUITE = Suite(
    title="moto (SQS)",
    version=moto_suites.VERSION,
    protocol="SQS",
    covers="Its tests of SQS count. Those of IAM, Lambda, CloudFormation and moto's own code do not.",
    install=moto_suites.install,
    run=run,
)
