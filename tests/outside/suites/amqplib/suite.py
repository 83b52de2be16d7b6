"""The tests in the npm package of amqplib. Later releases than this one leave their tests out."""

import json
import subprocess

from tests.outside.amqp_brokers import RABBITMQ, running
from tests.outside.suite import FAILED, PASSED, SKIPPED, Outcome, Suite
from tests.support.brokers import install_node_program

FILES = "channel_api", "callback_api", "connect"
WITHOUT_BROKER = (
    *("Connection refused", "bad URL", "with a given connection timeout"),
    "closes underlying connection on authentication error",
)
TEST_TIMEOUT_MS = 240_000
"""Node.js 20 applies this to a whole file."""


def install(job):
    install_node_program(job.folder, job.downloads)
    (job.downloads / "node_modules" / "amqplib").rename(job.downloads / "source")


def run(job):
    outcomes = {}
    with running(job):
        for file in FILES:
            options = (
                f"--test-timeout={TEST_TIMEOUT_MS}",
                f"--test-reporter={job.folder}/report.mjs",
            )
            command = ["node", "--test", "--test-force-exit", *options, f"test/{file}.test.js"]
            source = job.downloads / "source"
            done = subprocess.run(command, cwd=source, stdout=subprocess.PIPE, check=False)
            print(done.stdout.decode(), flush=True)
            for names, is_skipped, error in map(json.loads, done.stdout.splitlines()):
                if names[-1] not in WITHOUT_BROKER:
                    status = SKIPPED if is_skipped else FAILED if error else PASSED
                    outcomes[" > ".join([file, *names])] = Outcome(status, error)
    return outcomes


SUITE = Suite(
    title="amqplib",
    version="2.1.0",
    protocol="AMQP 0-9-1",
    covers="Its tests of connecting, and of the APIs with promises and with callbacks, count."
    " The others use no broker.",
    install=install,
    run=run,
    original=RABBITMQ,
)
