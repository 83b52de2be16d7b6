"""Kafka's own command-line tools, as an operator types them."""

import asyncio
import json
import re
import subprocess

import pytest

from streamlog.tools.certs import files
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import until

CLASSES = {
    "acls": "AclCommand",
    "broker-api-versions": "BrokerApiVersionsCommand",
    "cluster": "ClusterTool",
    "configs": "kafka.admin.ConfigCommand",
    "console-consumer": "consumer.ConsoleConsumer",
    "console-producer": "ConsoleProducer",
    "console-share-consumer": "consumer.ConsoleShareConsumer",
    "consumer-groups": "consumer.group.ConsumerGroupCommand",
    "consumer-perf-test": "ConsumerPerformance",
    "delete-records": "DeleteRecordsCommand",
    "get-offsets": "GetOffsetShell",
    "groups": "GroupsCommand",
    "leader-election": "LeaderElectionCommand",
    "log-dirs": "LogDirsCommand",
    "metadata-quorum": "MetadataQuorumCommand",
    "producer-perf-test": "ProducerPerformance",
    "reassign-partitions": "reassign.ReassignPartitionsCommand",
    "share-groups": "consumer.group.ShareGroupCommand",
    "topics": "TopicCommand",
}


@pytest.fixture
def kafka(kafka_tool, request):
    """Types "kafka-" and the line; its output must match each pattern."""

    def run(line, *patterns, at=None, **options):
        tool, *words = line.split()
        address = (at or request.getfixturevalue("cluster")).kafka_bootstrap
        key = "bootstrap.servers" if "--producer-props" in words else "--bootstrap-server"
        words.insert(0 if tool == "metadata-quorum" else len(words), f"{key}={address}")
        output = kafka_tool(CLASSES[tool], *words, **options)
        for pattern in patterns:
            assert re.search(pattern, output, re.MULTILINE), output
        return output

    return run


def plan(directory, topic, **fields):
    partitions = [{"topic": topic, "partition": 0, **fields}]
    (path := directory / "plan.json").write_text(
        json.dumps({"version": 1, "partitions": partitions})
    )
    return path


def test_topics_and_their_settings(kafka):
    create = "topics --create --topic tools-a --partitions 2 --config"
    kafka(f"{create} unclean.leader.election.enable=true", "is never elected", code=1)
    kafka(f"{create} min.insync.replicas=2 --config retention.ms=-1", "Created topic tools-a")
    kafka("topics --alter --topic tools-a --partitions 3")
    kafka(
        "topics --describe --topic tools-a",
        r"TopicId: \S{22}\tPartitionCount: 3\tReplicationFactor: 3\tConfigs: .*retention.ms=-1",
        "min.insync.replicas=2",
        r"Partition: 2\tLeader: \d\tReplicas: \d,\d,\d\tIsr: \d,\d,\d",
    )
    change = "--add-config max.message.bytes=5000 --delete-config retention.ms"
    kafka(f"configs --topic tools-a --alter {change}", "Completed updating")
    assert "retention" not in kafka("configs --topic tools-a --describe", "max.message.bytes=5000")
    kafka("topics --list", "^tools-a$")
    kafka("topics --delete --topic tools-a")
    kafka("topics --describe --topic tools-a", "does not exist", code=1)


def test_nodes_and_replicas(kafka, tmp_path):
    kafka("cluster cluster-id", r"Cluster ID: [\w-]{22}$")
    kafka("broker-api-versions", r"\(id: 3 ", r"Metadata\(3\): 0 to 13")
    kafka("configs --broker 2 --describe --all", "node.id=2", "num.partitions=1")
    kafka("topics --create --topic tools-b --replica-assignment 1:2", "Created")
    move = (
        f"reassign-partitions --reassignment-json-file {plan(tmp_path, 'tools-b', replicas=[3, 1])}"
    )
    kafka(f"{move} --execute", r'"replicas":\[1,2\]', "Successfully started")
    until(lambda: "No partition" in kafka("reassign-partitions --list"), "it has moved")
    kafka(f"{move} --verify", "tools-b-0 is completed", "Clearing topic-level throttles")
    kafka("log-dirs --describe --broker-list 3 --topic-list tools-b", '"partition":"tools-b-0"')


def test_elections_and_the_quorum(kafka):
    kafka("topics --create --topic tools-e --replica-assignment 2:1", "Created")
    elect = "leader-election --election-type preferred"
    kafka(f"{elect} --topic tools-e --partition 0", "Valid replica already elected|Successfully")
    kafka(f"{elect} --topic tools-e --partition 5", "UnknownTopicOrPartition", code=1)
    kafka("topics --describe --topic tools-e --partition-size-limit-per-response 1", r"Leader: 2\t")
    kafka("metadata-quorum describe --status", r"^LeaderId: +[123]$", r"^MaxFollowerLag: +0$")
    kafka("metadata-quorum describe --replication", r"\tLeader", r"\tFollower")


def test_share_groups(kafka, java, cluster):
    name = "tools-shared"
    group = f"share-groups --group {name}"
    kafka(f"topics --create --topic {name} --partitions 2", "Created")
    read = ["--topic", name, "--group", name, "--bootstrap-server", cluster.kafka_bootstrap]
    command = [*java, f"org.apache.kafka.tools.{CLASSES['console-share-consumer']}", *read]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as member:
        try:
            until(lambda: name in kafka("share-groups --list --state stable"), "it has joined")
            kafka(f"{group} --describe --members", f"console-share-consumer +2 +{name}:0,1")
            kafka(f"{group} --describe --state", "Stable +1")
            kafka(f"{group} --delete", "is not EMPTY")
        finally:
            member.terminate()
    until(lambda: "Empty" in kafka(f"{group} --describe --state"), "it has left")
    kafka(f"{group} --describe", rf"{name} +{name} +1 +\d+")
    kafka("groups --list --share", f"^{name} +Share +share")
    assert name not in kafka("consumer-groups --list")
    kafka(f"{group} --delete-offsets --topic {name}", f"{name} +Successful")
    kafka(f"{group} --delete", "was successful")
    assert name not in kafka("share-groups --list")


def test_records_and_offsets(kafka, tmp_path):
    kafka("topics --create --topic tools-c", "Created")
    write = "console-producer --topic tools-c --sync --property parse.key=true"
    kafka(f"{write} --compression-codec lz4", stdin="a\tone\nb\ttwo\n")
    kafka("get-offsets --topic tools-c", "^tools-c:0:2$")
    trim = plan(tmp_path, "tools-c", offset=1)
    kafka(f"delete-records --offset-json-file {trim}", "low_watermark: 1$")
    kafka("get-offsets --topic tools-c --time earliest", "^tools-c:0:1$")
    read = "console-consumer --topic tools-c --partition 0 --offset earliest --max-messages 1"
    kafka(f"{read} --property print.key=true", "^b\ttwo$")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_groups(kafka, protocol):
    name = f"tools-{protocol}"
    kafka(f"topics --create --topic {name}", "Created")
    kafka(f"console-producer --topic {name}", stdin="one\ntwo\nthree\n")
    read = f"console-consumer --topic {name} --group {name} --consumer-property group.protocol={protocol}"
    group = f"consumer-groups --group {name}"
    kafka(f"{read} --from-beginning --max-messages 2", "^one\ntwo$")
    kafka(f"{group} --describe", "no active members", rf"{name} +0 +\d+ +\d+ +1 ")
    kafka(f"{group} --reset-offsets --topic {name} --shift-by -1 --execute", "NEW-OFFSET")
    kafka(f"{read} --max-messages 2", "^two\nthree$")
    kafka("consumer-groups --list --state", f"^{name} +Empty")
    kafka("groups --list", f"^{name} ")
    kafka(f"{group} --delete", "was successful")


def test_performance_tools(kafka):
    kafka("topics --create --topic tools-d --partitions 3", "Created")
    load = "--num-records 20000 --record-size 100 --throughput -1"
    kafka(f"producer-perf-test --topic tools-d {load} --producer-props", "^20000 records sent")
    kafka("consumer-perf-test --topic tools-d --messages 20000 --timeout 60000", ", 20000, ")


@pytest.fixture
def closed(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMLOG_AUTO_CREATE_TOPICS", "true")
    node = LocalCluster(tmp_path / "node", 1, secure=True, kafka=True)
    try:
        asyncio.run(node.start())
        yield node
    finally:
        node.kill_all()


def test_users_and_acls_over_sasl_ssl(kafka, closed, tmp_path):
    for user, password in (("admin", closed.password_file.read_text().strip()), ("ann", "pencil")):
        (tmp_path / user).write_text(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
            f"ssl.truststore.type=PEM\nssl.truststore.location={closed.ca_file}\n"
            "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required"
            f' username="{user}" password="{password}";\n'
        )

    def by(user, line, *patterns, option="--command-config", **options):
        return kafka(f"{line} {option} {tmp_path / user}", *patterns, at=closed, **options)

    (tmp_path / "scram").write_text("SCRAM-SHA-512=password=pencil\n")
    by("admin", f"configs --user ann --alter --add-config-file {tmp_path / 'scram'}", "Completed")
    by("admin", "configs --entity-type users --describe", "'ann' are SCRAM-SHA-512=iterations=4096")
    acls = "acls --allow-principal User:ann --topic eu- --resource-pattern-type prefixed"
    by("admin", f"{acls} --add --producer --idempotent")
    by("admin", f"{acls} --add --consumer --group eu-")
    by("admin", "acls --list --principal User:ann", "=GROUP, name=eu-", "=WRITE", "=CREATE")
    by("ann", "topics --create --topic us-1", "may not CREATE topic 'us-1'", code=1)
    by("ann", "console-producer --topic eu-1", option="--producer.config", stdin="one\n")
    by("ann", "topics --describe", "Topic: eu-1")
    read = "console-consumer --topic eu-1 --group eu-g --from-beginning --max-messages 1"
    by("ann", read, "^one$", option="--consumer.config")
    files.write_atomically(secret := tmp_path / "password", b"pencil", files.PRIVATE_MODE)
    login = (
        f"--ca-file {closed.ca_file} --user ann --password-file {secret} --mechanism SCRAM-SHA-512"
    )
    assert "eu-1" in Shell(closed.bootstrap, tmp_path).ok("topic", "list", *login.split())
    by("admin", f"{acls} --remove --force --producer --idempotent")
    assert "WRITE" not in by("admin", "acls --list --principal User:ann", "=READ")
