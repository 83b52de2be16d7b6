"""Conversations on groups of both protocols, and their offsets."""

from streamlog.protocols.kafka.codec import encode
from streamlog.protocols.kafka.messages.consumer_protocol_subscription import (
    ConsumerProtocolSubscription,
)

GROUP = {"group_id": "~g"}


def coordinated(c):
    """Kafka makes its coordinator when it is first asked for. Gives the id of a new topic."""
    c.until(lambda: not c.ask("FindCoordinator", key="~g", coordinator_keys=["~g"]).error_code)
    c.until(lambda: not c.ask("OffsetFetch", since=8, groups=[GROUP]).groups[0].error_code)
    return c.topic()


def joining(c, member="", protocols=("range",), **given):
    subscription = encode(ConsumerProtocolSubscription([f"{c.prefix}t"]), 0, bytes(2))
    c.names[subscription] = "subscription"
    return {
        **GROUP,
        "session_timeout_ms": 120_000,
        "rebalance_timeout_ms": 120_000,
        "member_id": member,
        "protocol_type": "consumer",
        "protocols": [(name, subscription) for name in protocols],
    } | given


def new_member(c, name):
    member = c.ask(f"JoinGroup: {name} needs an id", since=4, **joining(c)).member_id
    c.names[member] = name
    return member


def acting(member, generation, **given):
    return GROUP | {"member_id": member, "generation_id": generation} | given


def syncing(member, generation, *assignments, **given):
    protocol = {"protocol_type": "consumer", "protocol_name": "range"}
    return acting(member, generation, assignments=assignments, **protocol | given)


def leave(c, what, member, instance=None, **given):
    c.ask(f"LeaveGroup: {what}", member_id=member, members=[(member, instance)], **GROUP | given)


def commit(c, what, member="", generation=-1, partitions=((0, 5),), topic="~t", **given):
    given |= {"member_id": member, "generation_id_or_member_epoch": generation}
    c.ask(f"OffsetCommit: {what}", topics=[(topic, partitions)], **GROUP | given)


def committed(c, what, topics=(("~t", (0, 1)),), group="~g", since=0, **member):
    asked = {"group_id": group, "topics": topics}
    c.ask(f"OffsetFetch: {what}", since=since, groups=[asked | member], **asked)


def describe(c, what):
    c.ask(f"DescribeGroups: {what}", groups=["~g"])
    c.ask(f"ListGroups: {what}", keep="~")


def group_offsets(c):
    coordinated(c)
    c.ask("FindCoordinator: groups", key="~g", coordinator_keys=["~g", "~h"])
    committed(c, "unknown group")
    commit(c, "member of an unknown group", "nobody", 1)
    describe(c, "unknown")
    commit(c, "without members", partitions=[(0, 5, -1, "note"), (7, 5)])
    commit(c, "unknown topic", topic="~none")
    commit(c, "long metadata", partitions=[(1, 5, -1, "x" * 5_000)])
    committed(c, "some", [("~t", [0, 1, 7]), ("~none", [0])])
    commit(c, "backwards", partitions=[(0, 2), (1, 0)])
    committed(c, "all", None, since=2)
    describe(c, "only offsets")
    c.ask("DescribeGroups: rights", since=3, groups=["~g"], include_authorized_operations=True)
    c.ask("OffsetDelete: some", topics=[("~t", [(0,), (7,)]), ("~none", [(0,)])], **GROUP)
    c.ask("OffsetDelete: unknown group", group_id="~none", topics=[("~t", [(0,)])])
    committed(c, "one is deleted")
    commit(c, "no offset", partitions=[(1, -1)])
    committed(c, "no offset")
    c.ask("DeleteGroups: known and unknown", groups_names=["~g", "~none"])
    committed(c, "deleted group", None, since=2)
    commit(c, "any name", group_id="~Größe: a/b")


def classic_group(c):
    coordinated(c)
    c.ask("JoinGroup: no name", **joining(c, group_id=""))
    c.ask("JoinGroup: short session", **joining(c, session_timeout_ms=1))
    c.ask("JoinGroup: long session", **joining(c, session_timeout_ms=2**31 - 1))
    c.ask("JoinGroup: member of an unknown group", **joining(c, "nobody"))
    c.ask("Heartbeat: unknown group", **acting("nobody", 1))
    c.ask("SyncGroup: unknown group", **syncing("nobody", 1))
    leave(c, "unknown group", "nobody")
    c.ask("JoinGroup: no protocols", **joining(c, protocols=()))

    a = new_member(c, "a")
    c.ask("JoinGroup: a alone", **joining(c, a, ["range", "sticky"]))
    c.ask("Heartbeat: not yet assigned", **acting(a, 1))
    commit(c, "not yet assigned", a, 1)
    c.ask("SyncGroup: other protocol", since=5, **syncing(a, 1, protocol_name="sticky"))
    c.ask("SyncGroup: a alone", **syncing(a, 1, (a, b"all")))
    for what, who in {"stable": (a, 1), "wrong generation": (a, 2), "stranger": ("x", 1)}.items():
        c.ask(f"Heartbeat: {what}", **acting(*who))
        c.ask(f"SyncGroup: {what}", **syncing(*who))
        commit(c, what, *who)
    commit(c, "no member")
    c.ask("JoinGroup: stranger", **joining(c, "nobody"))
    c.ask("JoinGroup: other protocol", **joining(c, protocols=["other"]))
    c.ask("JoinGroup: other type", **joining(c, protocol_type="connect"))
    c.ask("DeleteGroups: in use", groups_names=["~g"])
    c.ask("OffsetDelete: subscribed", topics=[("~t", [(0,)])], **GROUP)

    b = new_member(c, "b")
    joined = c.send("JoinGroup: b", **joining(c, b))
    c.until(lambda: c.ask("Heartbeat", **acting(a, 1)).error_code)
    describe(c, "rebalancing")
    c.ask("Heartbeat: rebalancing", **acting(a, 1))
    c.ask("SyncGroup: rebalancing", **syncing(a, 1))
    commit(c, "rebalancing", a, 1)
    c.ask("JoinGroup: a with b", **joining(c, a, ["sticky", "range"]))
    joined()
    synced = c.send("SyncGroup: b is left out", **syncing(b, 2))
    c.ask("SyncGroup: a with b", **syncing(a, 2, (a, b"half")))
    synced()
    c.ask("JoinGroup: b unchanged", **joining(c, b))
    describe(c, "stable")
    for state in ("stable", "Empty"):
        c.ask(f"ListGroups: only {state}", since=4, keep="~", states_filter=[state])

    leave(c, "stranger", "nobody")
    leave(c, "the leader", a)
    c.ask("Heartbeat: the leader left", **acting(b, 2))
    c.ask("JoinGroup: b alone", **joining(c, b))
    describe(c, "not yet assigned")
    leave(c, "the last", b)
    describe(c, "empty")
    c.ask("JoinGroup: without an id", **joining(c, group_id="~h", protocol_type="connect"))


def static_members(c):
    coordinated(c)
    static = {"since": 5, "group_instance_id": "one"}
    old = c.ask("JoinGroup: first", **joining(c, **static)).member_id
    c.ask("SyncGroup: first", **syncing(old, 1, (old, b"all"), **static))
    new = c.ask("JoinGroup: restarted", **joining(c, **static)).member_id
    c.names |= {old: "old", new: "new"}
    c.ask("SyncGroup: restarted", **syncing(new, 1, **static))
    c.ask("JoinGroup: fenced", **joining(c, old, **static))
    c.ask("SyncGroup: fenced", **syncing(old, 1, **static))
    c.ask("Heartbeat: fenced", **acting(old, 1, **static))
    commit(c, "fenced", old, 1, since=7, group_instance_id="one")
    leave(c, "fenced", old, "one", since=3)
    describe(c, "restarted")
    leave(c, "unknown instance", "", "two", since=3)
    leave(c, "by instance", "", "one", since=3)
    c.ask("Heartbeat: removed", **acting(new, 1, **static))


def beat(c, what, member, epoch, **given):
    c.names[member] = member
    if epoch == 0:
        first = {"rebalance_timeout_ms": 120_000, "subscribed_topic_names": ["~t"]}
        given = first | {"topic_partitions": [], "server_assignor": "range"} | given
    step = f"ConsumerGroupHeartbeat: {what}"
    return c.ask(step, member_id=member, member_epoch=epoch, **GROUP | given)


def consumer_group(c):
    def report(what, member, epoch, *owned):
        return beat(c, what, member, epoch, topic_partitions=[(topic, owned)]).member_epoch

    topic = coordinated(c)
    beat(c, "no name", "a", 0, group_id="")
    beat(c, "no id", "", 0, since=1)
    beat(c, "no topics", "a", 0, subscribed_topic_names=None)
    beat(c, "no timeout", "a", 0, rebalance_timeout_ms=-1, group_id="~h")
    beat(c, "joins with partitions", "a", 0, topic_partitions=[(topic, [0])])
    beat(c, "unknown assignor", "a", 0, server_assignor="other")
    beat(c, "unknown group", "a", 1)
    c.ask("ConsumerGroupDescribe: unknown", group_ids=["~g", ""])

    a = beat(c, "a joins", "a", 0, rack_id="near").member_epoch
    a = report("a has all", "a", a, 0, 1)
    beat(c, "no news", "a", a)
    beat(c, "stranger", "x", a)
    for what, member, epoch in [("member", "a", a), ("ahead", "a", 99), ("stranger", "x", a)]:
        commit(c, what, member, epoch, since=9)
        committed(c, what, since=9, member_id=member, member_epoch=epoch)
    commit(c, "no member")
    c.ask("DeleteGroups: in use", groups_names=["~g"])
    c.ask("OffsetDelete: subscribed", topics=[("~t", [(0,)])], **GROUP)

    b = beat(c, "b joins", "b", 0).member_epoch
    a = beat(c, "a is to give one up", "a", a).member_epoch
    c.ask("ConsumerGroupDescribe: reconciling", group_ids=["~g"])
    b = beat(c, "b waits", "b", b).member_epoch
    report("a gave it up", "a", a, 0)
    report("a missed the answer", "a", a, 0)
    b = beat(c, "b gets it", "b", b).member_epoch
    report("b has it", "b", b, 1)
    c.ask("ConsumerGroupDescribe: stable", group_ids=["~g"], include_authorized_operations=True)
    describe(c, "stable")
    beat(c, "ahead", "b", 99)
    beat(c, "b leaves", "b", -1)
    beat(c, "a leaves", "a", -1)
    c.ask("ConsumerGroupDescribe: empty", group_ids=["~g"])

    static = {"group_id": "~static", "instance_id": "one"}
    epoch = beat(c, "static", "old", 0, **static).member_epoch
    beat(c, "instance in use", "new", 0, **static)
    beat(c, "pauses", "old", -2, **static)
    beat(c, "restarted", "new", 0, **static)
    beat(c, "fenced", "old", epoch, **static)
    beat(c, "bad pattern", "a", 0, since=1, subscribed_topic_regex="(")


CONVERSATIONS = [group_offsets, classic_group, static_members, consumer_group]
