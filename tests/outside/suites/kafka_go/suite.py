"""The tests of segmentio's kafka-go. They expect one broker, with logins only on its second port."""

from contextlib import contextmanager
from dataclasses import replace

from confluent_kafka import admin as kafka_admin
from confluent_kafka.admin import AclOperation, AdminClient, ScramMechanism

from benchmarks.peers import kafka
from tests.outside import kafka_brokers
from tests.outside.go_suites import QUICK_BUILD, build_tests, run_tests, tests_that_mention
from tests.outside.suite import NOT_RUN, Outcome, Suite
from tests.support.brokers import running_peer

PACKAGES = "", "compress", "sasl", "topics"
PLAIN, SASL = "localhost:9092", "localhost:9093"
PASSWORD = "admin-secret"
SCRAM_USERS = {
    "adminscram256": ("admin-secret-256", ScramMechanism.SCRAM_SHA_256),
    "adminscram512": ("admin-secret-512", ScramMechanism.SCRAM_SHA_512),
}
USES_A_BROKER = r"makeTopic\(|new(Local)?Client|Dial\w*\(|test(Connect|Dialer|Writer|Compressed)"

PANICKING = (
    "verify_offset_committed",
    "verify_offset_committed_when_using_interval_committer",
    "consumer_group_commits_on_close",
)
"""These subtests of TestReaderConsumerGroup would end its other subtests too."""


def part_of(job, package):
    """Return the job of one package, which has its own folder of downloads."""
    return replace(job, downloads=job.downloads / (package or "kafka"))


def install(job):
    for package in PACKAGES:
        (part := part_of(job, package)).downloads.mkdir()
        build_tests(part, f"github.com/segmentio/kafka-go/{package}".rstrip("/"), *QUICK_BUILD)


@contextmanager
def real_kafka(job):
    plain_login = (
        "org.apache.kafka.common.security.plain.PlainLoginModule required"
        f' user_adminplain="{PASSWORD}";'
    )
    settings = {
        "auto.create.topics.enable": "true",
        "message.max.bytes": 200_000_000,
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "listener.name.sasl.plain.sasl.jaas.config": plain_login,
    }
    server = kafka_brokers.SmallKafka(job.scratch, 1, settings)
    server.listen(PLAIN, SASL)
    with running_peer(server):
        admin = AdminClient({"bootstrap.servers": PLAIN})
        for user, credential in SCRAM_USERS.items():
            kafka_brokers.set_password(admin, user, *credential)
        yield


def node_at(job, address, settings):
    port = address.partition(":")[2]
    common = {"listeners": f"kafka=kafka@127.0.0.1:{port}/{address}", "auto.create.topics": "true"}
    return kafka_brokers.running_nodes(job.scratch / port, 1, common | settings)


@contextmanager
def two_nodes(job):
    """Start a node for each port, because a node requires logins on all its listeners or on none."""
    logins = kafka_brokers.requiring_logins(job.scratch, PASSWORD) | {"loopback.passwords": "true"}
    with node_at(job, PLAIN, {}), node_at(job, SASL, logins):
        login = {"sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": PASSWORD}
        admin = AdminClient(
            {"bootstrap.servers": SASL, "security.protocol": "SASL_PLAINTEXT", **login}
        )
        for user, credential in {"adminplain": (PASSWORD,), **SCRAM_USERS}.items():
            kafka_brokers.set_password(admin, user, *credential)
        grant = kafka_admin.AclBinding(
            kafka_admin.ResourceType.TOPIC,
            "*",
            kafka_admin.ResourcePatternType.LITERAL,
            "User:*",
            "*",
            AclOperation.ALL,
            kafka_admin.AclPermissionType.ALLOW,
        )
        admin.create_acls([grant])[grant].result()
        yield


def run(job):
    outcomes = {f"TestReaderConsumerGroup/{each}": Outcome(NOT_RUN) for each in PANICKING}
    flags = "-test.parallel=8", f"-test.skip=^TestReaderConsumerGroup$/^({'|'.join(PANICKING)})$"
    # The project's own CI skips nettest, which also fails on Kafka.
    variables = {"KAFKA_VERSION": kafka.VERSION, "KAFKA_SKIP_NETTEST": "1"}
    with (real_kafka if job.original else two_nodes)(job):
        for part in (part_of(job, package) for package in PACKAGES):
            counted = tests_that_mention(part, USES_A_BROKER)
            outcomes |= run_tests(part, *flags, counted=counted, environment=variables)
    return outcomes


SUITE = Suite(
    title="kafka-go",
    version="0.4.51",
    protocol="Kafka",
    covers="All its tests that use a broker count, apart from Go's generic tests of connections,"
    " which the project's own CI skips.",
    install=install,
    run=run,
    original=kafka_brokers.ORIGINAL,
)
