"""Kafka's own smoke test of Streams: windows, joins, suppression and a repartition topic."""

from pathlib import Path

KEYS, PER_KEY, STAGE = 10, 300, 1_000
TOPICS = "data fk echo max min min-suppressed min-raw dif sum sws-raw sws-suppressed cnt avg tagg"
WINDOWED, PLAIN = "SmokeTest-uwin-cnt-changelog", "SmokeTest-cntByCnt-changelog"


def test_a_stateful_application_restores_its_state_from_cleaned_changelogs(site):
    """A node is killed under load. Then an instance without local state takes over.

    The first instance stops gracefully, so even at-least-once processing must count exactly.
    """
    for topic in TOPICS.split():
        site.admin.create_topic(topic, partitions=2)
    settings = {
        "bootstrap.servers": site.bootstrap,
        "processing.guarantee": "at_least_once",
        "replication.factor": -1,
        "commit.interval.ms": 500,
        "statestore.cache.max.bytes": 0,
        "group.instance.id": "only",  # The second instance need not wait for a session to expire.
        **{f"topic.{key}": value for key, value in site.cleaning.items()},
    }

    def start_without_state(name):
        properties = site.properties(name, settings | {"state.dir": site.directory / name})
        main = "org.apache.kafka.streams.tests.StreamsSmokeTest"
        return site.start(name, main, properties, "process")

    first = start_without_state("first")
    source = Path(__file__).with_name("SmokeDriver.java")
    driver = site.start("driver", source, site.bootstrap, KEYS, PER_KEY, STAGE)

    def await_processed(count):
        site.until(lambda: len(site.records("echo")) >= count, f"{count} records are processed")

    await_processed(STAGE)
    driver.process.stdin.write(b"\n")
    killed = site.kill_leader_of(WINDOWED)
    await_processed(2 * STAGE)
    for changelog, policy in ((WINDOWED, "compact,delete"), (PLAIN, "compact")):
        assert site.config(changelog)["cleanup.policy"] == policy
        site.await_cleaning(changelog)
    first.stop()
    assert "SMOKE-TEST-CLIENT-CLOSED" in first.output

    site.restart(killed)
    start_without_state("second")
    driver.process.stdin.write(b"\n")
    site.until(lambda: driver.process.poll() == 0, "the driver has verified the results")
    assert "ALL-RECORDS-DELIVERED" in driver.output
    counts = {each.key: int.from_bytes(each.value) for each in site.records("cnt")}
    assert list(counts.values()) == [PER_KEY] * KEYS


def test_exactly_once_processing_survives_the_death_of_a_node_and_of_the_application(site):
    """This is Kafka's `StreamsEosTest`, whose driver compares every result with the input."""
    for topic in ["data", "echo", "min", "sum", "repartition", "max", "cnt"]:
        site.admin.create_topic(topic, partitions=5)
    settings = {
        "bootstrap.servers": site.bootstrap,
        "processing.guarantee": "exactly_once_v2",
        "group.instance.id": "only",
        **{f"topic.{key}": value for key, value in site.cleaning.items()},
    }

    def start(name, command):
        properties = site.properties(name, settings | {"state.dir": site.directory / name})
        return site.start(
            name, "org.apache.kafka.streams.tests.StreamsEosTest", properties, command
        )

    def await_progress():
        count = len(site.records("cnt")) + STAGE
        site.until(lambda: len(site.records("cnt")) >= count, f"{count} results are committed")

    first, driver = start("first", "process-complex"), start("driver", "run")
    await_progress()
    killed = site.kill_leader_of("cnt")
    await_progress()
    first.kill()
    site.restart(killed)
    second = start("second", "process-complex")
    await_progress()
    driver.stop()
    total = len(site.records("data"))
    site.until(lambda: len(site.records("cnt")) >= total, "all results are committed")
    second.stop()
    verifier = start("verifier", "verify-complex")
    site.until(lambda: verifier.process.poll() == 0, "the driver has verified the results")
    assert "ALL-RECORDS-DELIVERED" in verifier.output
