"""The tests with which moto checks its imitation of SNS."""

from tests.outside import moto_suites
from tests.outside.suite import Suite


def run(job):
    left_out = "test_server.py", "test_utils.py", "test_sns_cloudformation.py"
    return moto_suites.run_files(job, "test_sns", *left_out)


SUITE = Suite(
    title="moto (SNS)",
    version=moto_suites.VERSION,
    protocol="SNS",
    covers="Its tests of SNS count, including those of SMS and mobile push. Those of CloudFormation"
    " and moto's own code do not.",
    install=moto_suites.install,
    run=run,
)
