"""Conversations on the cluster, its topics and their settings."""

from dataclasses import replace

from tests.kafka.oracle.records import UNKNOWN_ID, filled

TOPIC, BROKER = 2, 4
SET, DELETE, APPEND = 0, 1, 2


def metadata(c, step, *names, **given):
    topics = [{"name": name} for name in names]
    c.ask(step, topics=topics, allow_auto_topic_creation=False, **given)


def delete_topics(c, step, *names):
    c.ask(step, topic_names=names, topics=[(name,) for name in names], timeout_ms=60_000)


def cluster(c):
    filled(c)
    software = {"client_software_name": "oracle", "client_software_version": "1"}
    c.ask("ApiVersions: its own", keep="api_key=18,", **software)
    c.ask("DescribeCluster: brokers")
    c.ask("DescribeCluster: rights", include_cluster_authorized_operations=True)
    c.ask("DescribeCluster: controllers", since=1, endpoint_type=2)
    c.ask("DescribeCluster: unknown endpoints", since=1, endpoint_type=9)
    metadata(c, "Metadata: no topics", since=1)
    metadata(c, "Metadata: good and bad names", "~t", "~t", "~none", "~a b")
    metadata(c, "Metadata: rights", "~t", since=8, include_topic_authorized_operations=True)
    c.ask("Metadata: all", topics=None, keep="~")
    c.ask("Metadata: by id", since=12, topics=[(c.topic("~u", 1),), (UNKNOWN_ID,)])
    c.ask("DescribeLogDirs: some", topics=[("~t", [0, 7]), ("~none", [0])])
    c.ask("DescribeLogDirs: none", topics=[])
    c.ask("ListPartitionReassignments: all")
    c.ask("ListPartitionReassignments: some", topics=[("~t", [0, 7]), ("~none", [0])])
    moves = {"stay": (0, [1]), "unknown broker": (0, [9]), "twice": (0, [1, 1]), "nowhere": (0, [])}
    for what, move in (moves | {"cancel": (0, None), "unknown partition": (7, [1])}).items():
        c.ask(f"AlterPartitionReassignments: {what}", topics=[("~t", [move])])
    c.ask("AlterPartitionReassignments: unknown topic", topics=[("~none", [(0, [1])])])
    same = {"since": 1, "allow_replication_factor_change": False}
    c.ask("AlterPartitionReassignments: as many", topics=[("~t", [(0, [1])])], **same)
    c.ask("DescribeClientQuotas: of a user", components=[("user", 0, "~ann")])
    c.ask("DescribeClientQuotas: unknown kind", components=[("colour", 0, "red")])


def topics(c):
    def create(what, *topics, **given):
        for made in c.ask(f"CreateTopics: {what}", topics=topics, **given).topics:
            made.configs = made.configs and [e for e in made.configs if e.name == "retention.ms"]

    def extend(what, *topics, **given):
        c.ask(f"CreatePartitions: {what}", topics=topics, timeout_ms=60_000, **given)

    create("new", ("~t", 2, 1, (), [("retention.ms", "60000")]))
    create("again", ("~t", 2, 1))
    create("defaults", ("~defaults", -1, -1), since=4)
    create("only checked", ("~checked", 1, 1), ("~t", 1, 1), validate_only=True)
    create("twice", ("~twice", 1, 1), ("~twice", 1, 1))
    create("bad names", *((name, 1, 1) for name in ("", "..", "~a b", "~" + "x" * 250)))
    create("bad counts", ("~a", 0, 1), ("~b", -2, 1), ("~c", 1, 0), ("~d", 1, 3))
    create("placed", ("~placed", -1, -1, [(0, [1])]))
    create("on an unknown broker", ("~a", -1, -1, [(0, [9])]))
    create("unknown setting", ("~a", 1, 1, (), [("colour", "red")]))
    create("bad value", ("~a", 1, 1, (), [("retention.ms", "long")]))
    create("no value", ("~a", 1, 1, (), [("retention.ms", None)]))
    create("compacted", ("~compacted", 1, 1, (), [("cleanup.policy", "compact")]))
    extend("more", ("~t", 3, None), ("~none", 3, None))
    extend("as many", ("~t", 3, None))
    extend("fewer", ("~t", 1, None))
    extend("only checked", ("~t", 5, None), validate_only=True)
    extend("twice", ("~t", 5, None), ("~t", 6, None))
    extend("on an unknown broker", ("~t", 4, [([9],)]))
    metadata(c, "Metadata: what was made", "~t", "~checked", "~twice", "~a")
    delete_topics(c, "DeleteTopics: twice", "~placed", "~placed")
    delete_topics(c, "DeleteTopics: by name", "~t", "~none", "~a b")
    other = c.topic("~u")
    for what, given in {"neither": (), "both": ("~u", other), "by id": (None, other)}.items():
        c.ask(f"DeleteTopics: {what}", since=6, topics=[given], timeout_ms=60_000)
    c.ask("DeleteTopics: unknown id", since=6, topics=[(None, other)], timeout_ms=60_000)
    metadata(c, "Metadata: deleted", "~t", "~u")


def leaders(c):
    def page(what, *names, **given):
        c.ask(f"DescribeTopicPartitions: {what}", topics=[(name,) for name in names], **given)

    c.topic()
    c.topic("~u", 3)
    page("good and bad names", "~u", "~t", "~t", "~none", "~a b")
    page("all", keep="~")
    page("ends within a topic", "~t", "~u", response_partition_limit=3)
    page("ends with a topic", "~t", "~u", response_partition_limit=2)
    page("goes on", "~t", "~u", cursor=("~u", 1))
    page("a cursor in another topic", "~t", cursor=("~u", 0))
    page("a negative cursor", "~t", cursor=("~t", -1))
    named = [("~t", [0, 7]), ("~none", [0])]
    c.ask("ElectLeaders: preferred", topic_partitions=named)
    c.ask("ElectLeaders: unclean", since=1, election_type=1, topic_partitions=named)
    c.ask("ElectLeaders: all", topic_partitions=None, keep="~")
    c.ask("DescribeQuorum: of another topic", topics=[("~t", [(0,)])])
    answer = c.ask("DescribeQuorum: of the metadata", topics=[("__cluster_metadata", [(0,)])])
    (quorum,) = answer.topics[0].partitions
    for voter in quorum.current_voters:
        voter.log_end_offset = voter.log_end_offset >= quorum.high_watermark > 0
    quorum.high_watermark = quorum.leader_epoch = 0
    for node in answer.nodes:
        node.listeners = [replace(each, name="") for each in node.listeners]


def configs(c):
    def describe(what, *names, resource=(TOPIC, "~t"), **given):
        names = names or ("retention.ms", "retention.bytes")
        c.ask(f"DescribeConfigs: {what}", resources=[(*resource, names)], **given)

    def alter(what, *changes, topic="~t", api="IncrementalAlterConfigs", **given):
        c.ask(f"{api}: {what}", resources=[(TOPIC, topic, changes)], **given)

    c.topic(configs=[("retention.ms", "60000")])
    describe("set and not set")
    describe("others", "cleanup.policy", "compression.type", "message.timestamp.type", "colour")
    describe("limits", "message.timestamp.after.max.ms", "message.timestamp.before.max.ms")
    describe("synonyms", "retention.ms", include_synonyms=True)
    describe("unknown topic", resource=(TOPIC, "~none"))
    describe("bad name", resource=(TOPIC, "~a b"))
    for name in ("1", "", "9", "x"):
        describe(f"broker '{name}'", "colour", resource=(BROKER, name))
    alter("set and delete", ("retention.bytes", SET, "9000000"), ("retention.ms", DELETE))
    alter("only checked", ("retention.ms", SET, "70000"), validate_only=True)
    alter("one is unknown", ("retention.ms", SET, "80000"), ("colour", SET, "red"))
    alter("bad value", ("retention.ms", SET, "-2"))
    alter("no value", ("retention.ms", SET, None))
    alter("twice", ("retention.ms", SET, "90000"), ("retention.ms", DELETE))
    alter("append to a number", ("retention.ms", APPEND, "1"))
    alter("append to a list", ("cleanup.policy", APPEND, "delete"))
    alter("unknown topic", ("retention.ms", DELETE), topic="~none")
    describe("altered")
    alter("all", ("retention.ms", "-1"), api="AlterConfigs")
    alter("only checked", api="AlterConfigs", validate_only=True)
    alter("unknown setting", ("colour", "red"), api="AlterConfigs")
    alter("unknown topic", topic="~none", api="AlterConfigs")
    describe("replaced")
    tuning = {"compression.type": "lz4", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.1"}
    tuning |= {"cleanup.policy": "delete", "min.insync.replicas": "1", "preallocate": "true"}
    alter("tuning", *((name, SET, value) for name, value in tuning.items()))
    describe("tuning", *tuning, "delete.retention.ms")
    alter("bad tuning", ("min.cleanable.dirty.ratio", SET, "2"))


CONVERSATIONS = [cluster, topics, leaders, configs]
