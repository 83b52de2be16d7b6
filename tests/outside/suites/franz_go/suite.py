"""The tests of franz-go's package `kgo`."""

import secrets
from contextlib import contextmanager

from confluent_kafka.admin import AdminClient

from streamlog.tools.local_cluster import HOST
from tests.outside import kafka_brokers
from tests.outside.go_suites import QUICK_BUILD, build_tests, run_tests, tests_that_mention
from tests.outside.suite import FAILED, Outcome, Suite
from tests.support.brokers import running_peer

USES_A_BROKER = r"tmpTopic|tmpGroup|newTestClient|getSeedBrokers|adm\(\)|scramSeeds|oauthSeeds"
UNVALIDATED = "skipping validation"
"""After a refused commit, a chain of consumer groups logs this, and passes without its checks."""


def install(job):
    build_tests(job, "github.com/twmb/franz-go/pkg/kgo", *QUICK_BUILD)


@contextmanager
def brokers(job, password):
    """Yield the variables that name a cluster, and a broker at which `admin` must log in."""
    if job.original:
        plain, sasl = f"{HOST}:9092", f"{HOST}:9093"
        server = kafka_brokers.SmallKafka(job.scratch, 1, {"group.initial.rebalance.delay.ms": 0})
        server.listen(plain, sasl)
        with running_peer(server):
            kafka_brokers.set_password(AdminClient({"bootstrap.servers": plain}), "admin", password)
            yield {"KGO_SEEDS": plain, "KGO_TEST_SCRAM_SEEDS": sasl, "KGO_TEST_RF": "1"}
        return
    logins = kafka_brokers.requiring_logins(job.scratch, password)
    with (
        kafka_brokers.running_nodes(job.scratch / "unsecured", 3, {}, kafka=True) as three,
        kafka_brokers.running_nodes(job.scratch / "secured", 1, logins, kafka=True) as one,
    ):
        yield {"KGO_SEEDS": three.kafka_bootstrap, "KGO_TEST_SCRAM_SEEDS": one.kafka_bootstrap}


def run(job):
    password = secrets.token_hex(16)
    with brokers(job, password) as addresses:
        outcomes = run_tests(
            job,
            "-test.parallel=2",
            counted=tests_that_mention(job, USES_A_BROKER),
            environment={
                "KGO_LOG_LEVEL": "none",
                "KGO_TEST_RECORDS": "50000",
                "KGO_TEST_SCRAM": f"admin:{password}",
                **addresses,
            },
            workers=2,
            test_timeout_s=900,
        )
    unvalidated = {test: each.text for test, each in outcomes.items() if UNVALIDATED in each.text}
    return outcomes | {test: Outcome(FAILED, text) for test, text in unvalidated.items()}


SUITE = Suite(
    title="franz-go",
    version="1.22.4",
    protocol="Kafka",
    covers="The tests of `kgo` that use a broker count. They send 50,000 records instead of"
    " 500,000. A chain of consumer groups counts as failed if it skips its validation. The tests of"
    " share groups skip themselves, because they need Kafka 4.2.",
    install=install,
    run=run,
    original=kafka_brokers.ORIGINAL,
)
