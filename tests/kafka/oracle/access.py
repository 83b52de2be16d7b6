"""Conversations on users, logins and rights."""

from streamlog.model.access.scram import SHA_256, ScramClient
from tests.kafka.oracle import admin, groups, records, share
from tests.support.kafka_batches import batch
from tests.support.simulated.closed_world import PASSWORD, salted

ANY = 1
TOPIC, GROUP, CLUSTER = 2, 3, 4
MATCH, LITERAL, PREFIXED = 2, 3, 4
READ, WRITE, DESCRIBE = 3, 4, 8
DENY, ALLOW = 2, 3
SALT = b"s" * 32
FILTER = {
    "resource_type_filter": ANY,
    "pattern_type_filter": ANY,
    "principal_filter": "User:~ann",
    "operation": ANY,
    "permission_type": ANY,
}


def acl(kind, name, operation, pattern=LITERAL, permission=ALLOW, user="User:~ann", host="*"):
    return kind, name, pattern, user, host, operation, permission


def credential(user="~ann", mechanism=1, iterations=4_096):
    return user, mechanism, iterations, SALT, salted(SHA_256, PASSWORD, SALT, 4_096)


def log_in(c, what, password=PASSWORD):
    c.connection = c.broker.connect(admin=False)
    client = ScramClient(SHA_256, f"{c.prefix}ann", bytes(18))
    c.ask("SaslHandshake", mechanism=SHA_256)
    challenge = client.read_challenge(
        c.ask("SaslAuthenticate", auth_bytes=client.first_message).auth_bytes
    )
    proof = client.final_message(salted(SHA_256, password, *challenge))
    c.ask(f"SaslAuthenticate: {what}", auth_bytes=proof)


def users(c):
    def alter(what, *upsertions, deletions=()):
        c.ask(f"AlterUserScramCredentials: {what}", upsertions=upsertions, deletions=deletions)

    alter("new", credential(), credential("~bob"))
    alter("no name", credential(""))
    alter("unknown mechanism", credential(mechanism=0))
    alter("bad iterations", credential(iterations=1), credential("~bob", iterations=99_999))
    alter("set and deleted", credential(), deletions=[("~ann", 1)])
    alter("delete", deletions=[("~ann", 2), ("~bob", 1), ("~none", 1)])
    c.ask("DescribeUserScramCredentials: some", users=[("~ann",), ("~bob",)])
    c.ask("DescribeUserScramCredentials: twice", users=[("~ann",), ("~ann",)])
    c.ask("DescribeUserScramCredentials: all", users=None, keep="~")
    log_in(c, "wrong password", "wrong")
    log_in(c, "right password")
    c.ask("SaslAuthenticate: once more", auth_bytes=b"x")
    for mechanism in (SHA_256, "OTHER"):
        c.connection = c.broker.connect(admin=False)
        c.ask(f"SaslHandshake: {mechanism}", mechanism=mechanism, keep=SHA_256)
    c.connection = c.broker.connect(admin=False)
    c.ask("Metadata: without a login")


def acls(c):
    c.ask("AlterUserScramCredentials", upsertions=[credential()])
    for what, creations in {
        "topics": [acl(TOPIC, "~t", READ), acl(TOPIC, "~", WRITE, PREFIXED, DENY)],
        "others": [acl(GROUP, "*", READ), acl(CLUSTER, "kafka-cluster", DESCRIBE)],
        "again": [acl(TOPIC, "~t", READ)],
        "good and bad": [acl(TOPIC, "~t", READ), acl(TOPIC, "", READ)],
        "another cluster": [acl(CLUSTER, "other", DESCRIBE)],
        "bad principal": [acl(TOPIC, "~t", READ, user="ann")],
        "unknown user": [acl(TOPIC, "~t", READ, user="User:~none")],
        "one host": [acl(TOPIC, "~t", READ, user="User:~none", host="127.0.0.1")],
    }.items():
        c.ask(f"CreateAcls: {what}", creations=creations)
    c.ask("DescribeAcls: all", **FILTER)
    named = FILTER | {"resource_name_filter": "~t"}
    c.ask("DescribeAcls: by name", **named)
    c.ask("DescribeAcls: matching", **named | {"pattern_type_filter": MATCH})
    c.ask("DescribeAcls: denials", **FILTER | {"permission_type": DENY})
    c.ask("DescribeAcls: of a host", **FILTER | {"host_filter": "127.0.0.1"})
    c.ask("DeleteAcls: overlapping", filters=[named, FILTER | {"operation": READ}])
    c.ask("DeleteAcls: none", filters=[named])
    c.ask("DescribeAcls: the rest", **FILTER)


def rights(c):
    """Of one who may see the topic `~seen` and use the group `~own`."""
    topic = groups.coordinated(c)
    c.topic("~seen", 1)
    groups.commit(c, "by the admin", group_id="~own")
    c.ask("AlterUserScramCredentials", upsertions=[credential()])
    c.ask("CreateAcls", creations=[acl(TOPIC, "~seen", DESCRIBE), acl(GROUP, "~own", READ)])
    log_in(c, "ann")
    for name in ("~t", "~seen", "~none"):
        admin.metadata(c, f"Metadata: {name}", name)
        records.produce(c, f"Produce: {name}", batch(), name)
        records.fetch(c, f"Fetch: {name}", 0, name)
        records.list_offsets(c, f"ListOffsets: {name}", -1, name)
        records.delete_records(c, f"DeleteRecords: {name}", 0, name)
        c.ask(f"CreateTopics: {name}", topics=[(name, 1, 1)])
        c.ask(f"CreatePartitions: {name}", topics=[(name, 5)], timeout_ms=60_000)
        admin.delete_topics(c, f"DeleteTopics: {name}", name)
        c.ask(f"DescribeConfigs: {name}", resources=[(TOPIC, name, ["colour"])])
        for api in ("AlterConfigs", "IncrementalAlterConfigs"):
            c.ask(f"{api}: {name}", resources=[(TOPIC, name)])
        groups.commit(c, name, topic=name, group_id="~own")
        groups.committed(c, name, [(name, [0])], "~own")
    groups.committed(c, "all", None, "~own", since=2)
    groups.beat(c, "topic", "a", 0, group_id="~own")
    c.ask("Metadata: all", topics=None, keep="~", include_topic_authorized_operations=True)
    c.ask("Metadata: by id", since=12, topics=[(topic,)])
    c.ask("DeleteTopics: by id", since=6, topics=[(None, topic)], timeout_ms=60_000)

    c.ask("FindCoordinator: group", key="~g", coordinator_keys=["~g"])
    c.ask("JoinGroup: group", **groups.joining(c))
    c.ask("SyncGroup: group", **groups.syncing("a", 1))
    c.ask("Heartbeat: group", **groups.acting("a", 1))
    groups.leave(c, "group", "a")
    groups.commit(c, "group")
    groups.committed(c, "group")
    groups.committed(c, "group, with a code of its own", since=2)
    groups.describe(c, "group")
    groups.beat(c, "group", "a", 0)
    c.ask("ConsumerGroupDescribe: group", group_ids=["~g"])
    share.beat(c, "ShareGroupHeartbeat: group", 0, ["~seen"])
    share.fetch(c, "ShareFetch: group", topic, 0)
    share.acknowledge(c, "group", topic, 1)
    c.ask("DeleteGroups: group", groups_names=["~g", "~own"])
    c.ask("OffsetDelete: group", group_id="~own", topics=[("~t", [(0,)])])

    for api in ("InitProducerId", "DescribeCluster", "DescribeLogDirs", "DescribeClientQuotas"):
        c.ask(f"{api}: cluster")
    c.ask("AlterPartitionReassignments: cluster", topics=[("~t", [(0, [1])])])
    c.ask("ListPartitionReassignments: cluster")
    c.ask("DescribeConfigs: cluster", resources=[(admin.BROKER, "1")])
    c.ask("DescribeAcls: cluster", **FILTER)
    c.ask("CreateAcls: cluster", creations=[acl(TOPIC, "~t", READ)])
    c.ask("DeleteAcls: cluster", filters=[FILTER])
    c.ask("DescribeUserScramCredentials: cluster", users=[("~ann",)])
    c.ask("AlterUserScramCredentials: cluster", upsertions=[credential("~bob")])


CONVERSATIONS = [users, acls, rights]
