"""The Kafka share group of an archive, with an accepted, a rejected and a released record."""

from confluent_kafka import AcknowledgeType, ShareConsumer

from streamlog.client.sync import Client
from tests.support.patience import PATIENT, deadline
from tests.support.processes.node_processes import until

NAME = "own.shared"
OUTCOMES = {
    b"accepted": AcknowledgeType.ACCEPT,
    b"rejected": AcknowledgeType.REJECT,
    b"released": AcknowledgeType.RELEASE,
}


def _member(cluster, mode):
    settings = {"bootstrap.servers": cluster.kafka_bootstrap, "group.id": NAME}
    member = ShareConsumer({**settings, "share.acknowledgement.mode": mode})
    member.subscribe([NAME])
    return member


def _poll(member):
    in_time = deadline()
    while not (messages := list(member.poll(0.1))):
        in_time()
    return messages


def fill_share_group(cluster):
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        admin = client.admin()
        admin.create_topic(NAME, partitions=1, config={"retention.ms": "-1"})
        with _member(cluster, "explicit") as member:
            until(
                lambda: not list(member.poll(0.1)) and admin.list_queues(NAME), "it has its queue"
            )
            for value, outcome in OUTCOMES.items():
                client.producer().send(NAME, value)
                (message,) = _poll(member)
                member.acknowledge(message, outcome)
                assert not any(member.commit_sync().values())
        client.producer().send(NAME, b"unread")
        until(lambda: admin.list_dead_letters(NAME), "the rejected record is a dead letter")


def check_share_group(cluster):
    counts = {}
    with _member(cluster, "implicit") as member:
        while len(counts) < 2:
            counts |= {each.value(): each.delivery_count() for each in _poll(member)}
    assert counts == {b"released": 2, b"unread": 1}
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        assert [each.value for each in client.admin().list_dead_letters(NAME)] == [b"rejected"]
