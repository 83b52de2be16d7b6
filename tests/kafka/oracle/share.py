"""A conversation of a share consumer."""

from streamlog.protocols.kafka.share.acknowledgements import ACCEPT, REJECT, RELEASE
from tests.kafka.oracle import groups, records
from tests.support.kafka_batches import Event, batch

MEMBER = {"group_id": "~g", "member_id": "bWVtYmVybWVtYmVybWVtYg"}
"""Kafka wants a UUID."""


def beat(c, step, epoch, topics=None, **given):
    return c.ask(step, member_epoch=epoch, subscribed_topic_names=topics, **MEMBER | given)


def acknowledging(c, topic, batches):
    batches = [(i + c.first_offset, j + c.first_offset, types) for i, j, types in batches]
    return [(topic, [(0, batches)])]


def fetch(c, step, topic, epoch, *batches, **given):
    given |= {"max_wait_ms": 500, "min_bytes": 1, "max_records": 100, "batch_size": 100}
    topics = acknowledging(c, topic, batches)
    return c.ask(step, share_session_epoch=epoch, topics=topics, **MEMBER | given)


def acknowledge(c, what, topic, epoch, *batches):
    topics = acknowledging(c, topic, batches)
    c.ask(f"ShareAcknowledge: {what}", share_session_epoch=epoch, topics=topics, **MEMBER)


def describe_offsets(c, what, *wanted):
    """Kafka stores a start offset some time after it has moved, so only its presence is compared."""
    answer = c.ask(f"DescribeShareGroupOffsets: {what}", groups=wanted)
    for each in (p for group in answer.groups for topic in group.topics for p in topic.partitions):
        each.start_offset = min(each.start_offset, c.first_offset)


def share_group(c):
    groups.coordinated(c)
    topic = c.topic("~s", 1, records.KEPT)
    beat(c, "ShareGroupHeartbeat: no topics", 0)
    beat(c, "ShareGroupHeartbeat: no member", 0, ["~s"], member_id="")
    beat(c, "ShareGroupHeartbeat: a stranger", 1)
    told = beat(c, "ShareGroupHeartbeat", 0, ["~s"])
    while not (told.assignment and told.assignment.topic_partitions):  # Kafka takes a moment.
        c.broker.settle()
        told = beat(c, "ShareGroupHeartbeat", told.member_epoch)
    beat(c, "ShareGroupHeartbeat: stays", told.member_epoch)

    acknowledge(c, "no session", topic, 1)
    acknowledge(c, "opening", topic, 0)
    fetch(c, "ShareFetch: opening with acknowledgements", topic, 0, (0, 0, [ACCEPT]))
    fetch(c, "ShareFetch: no group", topic, 0, group_id=None)
    fetch(c, "ShareFetch: unknown topic", records.UNKNOWN_ID, 0)
    for _ in range(5):  # Kafka looks for the end of the partition in the background.
        fetch(c, "ShareFetch", topic, 0)
    fetch(c, "ShareFetch: empty", topic, 0)
    sent = batch([Event(value) for value in (b"a", b"b", b"c", b"d")])
    c.first_offset = records.produce(c, "Produce", sent, "~s").base_offset
    fetch(c, "ShareFetch: records", topic, 1)
    fetch(c, "ShareFetch: a wrong epoch", topic, 7)
    acknowledge(c, "an unknown type", topic, 2, (0, 0, [9]))
    acknowledge(c, "overlapping", topic, 3, (0, 1, [ACCEPT]), (1, 2, [ACCEPT]))
    acknowledge(c, "each in its way", topic, 4, (0, 2, [ACCEPT, RELEASE, REJECT]))
    acknowledge(c, "not acquired", topic, 5, (1, 1, [ACCEPT]))
    fetch(c, "ShareFetch: released", topic, 6, (3, 3, [ACCEPT]))
    acknowledge(c, "closing", topic, -1, (1, 1, [ACCEPT]))
    acknowledge(c, "closed", topic, 7)
    c.ask("ShareGroupDescribe: with a member", group_ids=["~g", "~none"])
    c.ask("ListGroups: share groups", since=5, types_filter=["Share"], keep="~")
    c.ask("ListGroups: with a share group", keep="~g")
    describe_offsets(c, "all", ("~g", None), ("~none", None))
    describe_offsets(c, "named", ("~g", [("~s", [0]), ("~none", [0])]))
    c.ask("DeleteShareGroupOffsets: with a member", group_id="~g", topics=[("~s",)])
    c.ask("DeleteGroups: with a member", groups_names=["~g"])
    beat(c, "ShareGroupHeartbeat: leaves", -1)
    c.ask("ShareGroupDescribe: empty", group_ids=["~g"])
    c.ask("DeleteShareGroupOffsets: unknown group", group_id="~none", topics=[("~s",)])
    c.ask("DeleteShareGroupOffsets: empty", group_id="~g", topics=[("~s",), ("~none",)])
    c.ask("DeleteGroups: empty", groups_names=["~g"])
    c.ask("ShareGroupDescribe: deleted", group_ids=["~g"])


CONVERSATIONS = [share_group]
