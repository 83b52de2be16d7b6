"""`streamlog import kafka` from a real node's Kafka listener into another node.

Compaction, more on transactions, and a real Kafka are in tests/kafka/test_import.py.
"""

import asyncio
import json
import sys
from contextlib import closing

import confluent_kafka as kafka
import pytest
from confluent_kafka.cimpl import NewPartitions

from streamlog.client import Acl, OffsetAndMetadata, Operation, Producer, ResourceType
from streamlog.client.sync import Client
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.kafka_import import groups, importer, partition_copy, source
from streamlog.tools.kafka_import.importer import KafkaImporter
from streamlog.tools.kafka_import.partition_copy import PartitionImport
from streamlog.tools.local_cluster import LocalCluster, free_ports
from tests.support.patience import PATIENCE_S, PATIENT
from tests.support.processes.kafka_import import Migration, results
from tests.support.processes.node_processes import until


@pytest.fixture
def user(kafka_node, bootstrap, tmp_path, monkeypatch):
    monkeypatch.setattr(importer, "REFRESH_INTERVAL_S", 0.05)
    monkeypatch.setattr(source, "PAUSE_S", 0.02)
    with closing(Migration(kafka_node.kafka_bootstrap, bootstrap, tmp_path)) as user:
        yield user


@pytest.fixture
def after(monkeypatch):
    """Has something happen once, when a method has returned."""

    def arrange(kind, name, event):
        method = getattr(kind, name)

        async def interrupted(*arguments):
            monkeypatch.setattr(kind, name, method)
            result = await method(*arguments)
            await asyncio.to_thread(event)
            return result

        monkeypatch.setattr(kind, name, interrupted)

    return arrange


def crash_at_append(user, *, stored):
    """Gives the records of that append."""
    append, batch = Producer.append_batch, []

    async def crashing(producer, topic, partition, records, **options):
        if topic != user.topic:
            return await append(producer, topic, partition, records, **options)
        batch.extend(records)
        if stored:
            await append(producer, topic, partition, records, **options)
        raise CommandFailed("crash")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Producer, "append_batch", crashing)
        user.refused("crash")
    return batch


def write_here(user, records):
    user.client.producer().append_batch(user.topic, 0, records)


@pytest.mark.quick
def test_records_and_settings_arrive_as_they_are(user):
    user.create(2, retention_ms=3_600_000, max_message_bytes=4_096)
    sent = [
        (1_000, None, b"", ()),
        (999, b"", None, (("a", None), ("a", b""), ("ü", b"\0"))),
        (2_000, b"d", b"value", ()),
    ]
    for timestamp, key, value, headers in sent:
        user.send(value, partition=1, key=key, timestamp=timestamp, headers=list(headers))
    (plan,) = user.run("--dry-run")["topics"]
    assert plan["settings"] == {"retention.ms": "3600000", "max.batch.bytes": "4096"}
    assert user.topic not in str(user.admin.list_topics())
    assert "not placed by CRC-32" in user.run()["notes"]
    assert int(user.config()["retention.ms"]) > 10**12
    assert user.run("--finish")["records"] == 0
    assert [record[3:] for record in user.records(1)] == sent
    assert plan["settings"].items() <= user.config().items()


@pytest.mark.parametrize("append", ["lost", "stored", "late", "lost, then stored"])
def test_a_crash_around_an_append(user, after, append):
    """A late one arrives when the next importer has looked already."""
    user.create()
    user.commit("g", user.send(b"a", b"b")[1])
    batch = crash_at_append(user, stored=append == "stored")
    user.send(b"c")
    if append == "late":
        after(PartitionImport, "take_over", lambda: write_here(user, batch))
    elif append == "lost, then stored":
        crash_at_append(user, stored=True)
    user.send(b"d")
    user.run()
    assert user.values() == [b"a", b"b", b"c", b"d"]
    assert user.unread("g") == [b"b", b"c", b"d"]


def test_offsets_are_mapped_over_holes_on_both_sides(user, monkeypatch):
    monkeypatch.setattr(partition_copy, "BATCH_RECORDS", 2)
    user.create()
    user.send(b"x")
    user.send(b"y")
    offsets = user.send(b"0")
    user.run()
    user.admin.trim({(user.topic, 0): user.records()[2].offset})
    offsets += user.send(b"1")
    user.delete_before(offsets[0])
    offsets += user.send(b"2", b"3", b"4")
    for at in (places := range(offsets[0], offsets[-1] + 3)):
        user.commit(f"-{at}", at)
    user.commit("-old", 0)
    assert user.run()["groups"][f"{user.topic}-{places[-1]}"] == "ahead"
    for at in places:
        assert user.unread(f"-{at}") == [b"%d" % n for n in range(5) if offsets[n] >= at]
    (old,) = user.admin.group_offsets(f"{user.topic}-old").values()
    assert old.offset == user.records()[0].offset
    log = (f"{user.topic}.kafka-import", 0)
    user.admin.trim({log: user.admin.list_offsets([log], "latest")[log].offset - 1})
    user.commit("-late", offsets[1])
    assert "oldest checkpoints" in user.run()["notes"]
    assert user.unread("-late") == user.values()


def test_groups_follow_until_they_switch(user, after, monkeypatch):
    user.create()
    offsets = user.send(b"a", b"b", b"c")
    for group in (names := ("stays", "commits", "joins", "races")):
        user.commit(group, offsets[0])
    user.run()

    def commit_here(group):
        """With the metadata that it finds."""
        ((topic_partition, at),) = user.admin.group_offsets(user.topic + group).items()
        with user.client.consumer(group=user.topic + group) as consumer:
            consumer.commit(
                {topic_partition: OffsetAndMetadata(user.records()[1].offset, at.metadata)}
            )

    commit_here("commits")
    for group in names:
        user.commit(group, offsets[2])
    after(PartitionImport, "map_offset", lambda: commit_here("races"))
    assert user.run(f"-g {user.topic}races")["groups"] == {f"{user.topic}races": "switched"}
    joins = f"{user.topic}joins"
    with user.client.consumer(group=joins, topics=[user.topic], auto_commit_ms=None) as member:
        member.getone()
        assert user.run()["groups"][joins] == "switched"
    assert [b"".join(user.unread(group)) for group in names] == [b"c", b"bc", b"abc", b"bc"]
    before = user.admin.group_offsets(f"{user.topic}stays")
    monkeypatch.setattr(groups, "RECOMMIT_AFTER_MS", 0)
    user.run()
    assert user.admin.group_offsets(f"{user.topic}stays") != before


def test_others_write_here(user):
    """Their record is not taken for that of an append that was lost, and no group skips it."""
    user.create()
    user.commit("g", user.send(b"a")[0] + 1)
    crash_at_append(user, stored=False)
    write_here(user, [b"foreign"])
    user.refused("somebody else wrote.*--allow-mixed")
    user.run("--allow-mixed")
    assert user.unread("g") == [b"foreign", b"a"]


def test_the_source_deletes_what_is_not_copied(user):
    user.create()
    user.run()
    user.send(b"gone")
    user.delete_before(user.send(b"kept")[0])
    user.refused("the source deleted offsets.*--skip-deleted")
    assert "skipped offsets" in user.run("--skip-deleted")["notes"]
    assert user.values() == [b"kept"]


def test_topics_that_are_made_anew(user, after):
    def make_anew():
        results(user.kafka.delete_topics([user.topic]))
        user.create()
        user.send(b"new")

    user.create()
    after(KafkaImporter, "catch_up", make_anew)
    user.refused("recreated at the source", "--follow")
    user.refused("from another cluster, or was recreated")
    assert user.values() == []
    user.admin.delete_topic(user.topic)
    user.admin.create_topic(user.topic)
    user.refused("was deleted here")


def test_the_finish_waits_for_a_source_at_rest(user, after):
    user.create(retention_ms=60_000)
    user.commit("g", user.send(b"old", timestamp=1_000)[0])
    after(KafkaImporter, "catch_up", lambda: user.send(b"late"))
    user.refused("producers still write", "--finish")
    settings = {**user.settings, "group.id": f"{user.topic}g", "enable.auto.commit": False}
    with closing(kafka.Consumer(settings)) as consumer:
        consumer.subscribe([user.topic])
        assert consumer.poll(PATIENCE_S)
        user.refused("consumers of group .* still run", "--finish")
    assert "retention.ms stays off" in user.run("--finish")["notes"]
    assert user.config()["retention.ms"] != "60000"


def test_it_follows_new_partitions_and_commits_until_another_takes_over(user):
    user.create()
    (offset,) = user.send(b"a")
    with user.following() as process:
        assert process.stdout.readline() == b"copied 1 record; lag 0\n"
        results(user.kafka.create_partitions([NewPartitions(user.topic, 2)]))
        user.await_partitions(2)
        user.send(b"b", partition=1)
        user.commit("g", offset)
        until(lambda: user.unread("g") and user.end(1) and user.values(1), "both are here")
        assert user.run("--finish")["records"] == 0
        assert b"has taken over" in process.communicate(timeout=PATIENCE_S)[1]


def test_a_fenced_importer_writes_nothing(user, after, monkeypatch):
    def fence():
        user.client.producer().append_batch(f"{user.topic}.kafka-import", 0, [(None, None, 0)])

    user.create()
    user.send(b"a")
    monkeypatch.setattr(importer, "REFRESH_INTERVAL_S", PATIENCE_S)
    after(KafkaImporter, "_import_group_offsets", fence)
    user.refused("has taken over")
    assert user.values() == []


def test_checkpoints_that_do_not_fit_the_logs(user, after):
    """As after an unclean election there, a forced recovery here, or a race of two sources."""
    user.create()
    user.run()
    *_, last = user.client.read(f"{user.topic}.kafka-import")

    def checkpoint(**changes):
        value = json.dumps(json.loads(last.value) | changes).encode()
        user.client.producer().send(last.topic, value)

    user.send(b"a")
    checkpoint(position=99)
    for options in ("--follow", "--finish"):
        user.refused("lost records before offset 99", options)
    checkpoint(end=99)
    user.refused("was copied up to 99", "--allow-mixed")
    after(KafkaImporter, "source_group_offsets", lambda: checkpoint(source_identity="other"))
    user.refused("from another source")


def test_refusals(user, kafka_node, monkeypatch):
    user.create()
    user.refused(f"no topic '{user.topic}x'.*did you mean '{user.topic}'", f"{user.topic}x")
    user.refused("'nobody' has no offsets", "-g nobody")
    user.refused("is the destination cluster itself", f"-b {kafka_node.bootstrap}")
    user.refused("an internal topic", "__consumer_offsets")
    user.refused("is not host:port", "--from 127.0.0.1")
    user.admin.create_topic(user.topic, partitions=2)
    user.refused("2 partitions here and 1 at the source")
    write_here(user, [b"own"])
    user.refused("has records here")
    log = user.admin.create_topic(f"{user.topic}.kafka-import", partitions=1).name
    user.client.producer().send(log, b"own")
    user.refused("has no checkpoint")
    monkeypatch.setattr(source, "TIMEOUT_S", 0.2)
    user.refused("no connection to Kafka", f"--from 127.0.0.1:{free_ports(1)[0]}")
    monkeypatch.setitem(sys.modules, "confluent_kafka", None)
    user.refused(r"pip install '\.\[all\]'")


@pytest.mark.exhaustive
def test_a_closed_cluster_with_the_least_rights(user, tmp_path):
    """It is imported into, and then from, while it loses a leader."""
    closed = LocalCluster(tmp_path, nodes=3, secure=True, kafka=True)
    (file := tmp_path / "login").touch(0o600)
    password = "a long password"

    def grant(name, on_topics, on_group):
        admin.create_user(name, password)
        acls = [
            Acl(f"User:{name}", Operation[each], ResourceType.TOPIC, topic)
            for each in on_topics.split()
            for topic in (user.topic, f"{user.topic}.kafka-import")
        ]
        acls.append(Acl(f"User:{name}", Operation[on_group], ResourceType.GROUP, f"{user.topic}g"))
        admin.alter_access(put=acls)

    def log_in(secret):
        file.write_text(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
            f"ssl.truststore.type=PEM\nssl.truststore.location={closed.ca_file}\n"
            f'sasl.jaas.config=ScramLoginModule required username="out" password="{secret}";'
        )

    user.create()
    user.commit("g", user.send(b"a")[0])
    try:
        asyncio.run(closed.start())
        with Client(closed.bootstrap, security=closed.security, policy=PATIENT) as client:
            admin, producer = client.admin(), client.producer()
            grant("in", "CREATE READ WRITE ALTER ALTER_CONFIGS", "READ")
            admin.alter_access(put=[Acl("User:in", Operation.DESCRIBE, ResourceType.CLUSTER)])
            grant("out", "READ", "DESCRIBE")
            file.write_text(password)
            login = f"--ca-file {closed.ca_file} --user in --password-file {file}"
            user.run(f"-b {closed.bootstrap} {login} --finish")
            user.command += ["--from", closed.kafka_bootstrap, "--from-config", str(file)]
            log_in("wrong")
            user.refused("credentials are wrong")
            log_in(password)
            with user.following() as process:
                assert b"copied 1 record" in process.stdout.readline(), process.communicate()
                producer.send(user.topic, b"b")
                closed.kill(admin.describe_topic(user.topic).partitions[0].leader_node_id)
                producer.send(user.topic, b"c")
                until(lambda: process.poll() or b"c" in user.values(), "it goes on")
                assert process.poll() is None, process.communicate()
        assert user.unread("g") == [b"a", b"b", b"c"]
    finally:
        closed.kill_all()


def test_a_record_without_a_key_is_named_if_the_copy_is_compacted(user):
    user.create()
    for key, value in ((b"a", b"first"), (None, b"keyless"), (b"b", b"last")):
        (offset,) = user.send(value, key=key)
    compacted = "--config cleanup.policy=compact"
    user.refused(f"offset {offset - 1} of .*has no key.*--skip-invalid", compacted)
    assert f"skipped offset {offset - 1} " in user.run(f"{compacted} --skip-invalid")["notes"]
    assert user.values() == [b"first", b"last"]


def test_only_committed_transactions_are_copied(user):
    user.create()
    producer = user.producer(transactional_id=user.topic)
    producer.init_transactions(PATIENCE_S)
    for value, end in ((b"no", "abort"), (b"yes", "commit"), (b"last", "abort")):
        producer.begin_transaction()
        user.send(value, producer=producer)
        if value == b"last":
            user.refused("a transaction is open", "--finish")
        getattr(producer, f"{end}_transaction")(PATIENCE_S)
    user.run("--finish")
    assert user.values() == [b"yes"]
