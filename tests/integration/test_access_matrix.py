"""Every method of every service, by raw gRPC on a real closed node: without a login, without grants, with
exactly those of its rule, with all but one of them, and with a node's certificate.

The methods come from the descriptors, and the grants from the table of rules. `CASES` says a second
time what they must be, so that a wrong rule does not pass for its own sake.
"""

import asyncio
import os
from importlib import import_module
from itertools import count
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection_pb2

from replication.ports import CallFailed, StatusCode
from streamlog.adapters.network import NodeNetwork
from streamlog.client import Security
from streamlog.client.sync import Admin
from streamlog.cluster.calls import failure_reason_of
from streamlog.model.access.entries import User, new_api_key
from streamlog.model.access.rules import RULES, AllowedCallers
from streamlog.model.settings.node import NodeConfig
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import until
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.closed_world import Method, acl

PROTO = Path(__file__).parents[2] / "proto"
ORDERS = {"topic_id": 1}
ERASURE = {**ORDERS, "topic": "orders"}
NAME, GROUP = {"name": "orders"}, {"group": "billing"}
OFFSETS, PARTITIONS = {**GROUP, "offsets": [ORDERS]}, {**GROUP, "partitions": [ORDERS]}
RECORD = {"topic": "orders", "records": [{"value": b"v"}]}
READ, WRITE, SEE = (f"{each} topic orders" for each in ("READ", "WRITE", "DESCRIBE"))
SEE_GROUP, CONSUME = "DESCRIBE group billing", f"READ group billing, {READ}"
QUEUE = {"queue": "billing"}
DEFINED = {
    **QUEUE,
    "definition": {"bindings": [{"topic": "orders"}], "settings": {"dead.letter.topic": "spare"}},
}
DEFINE = f"DELETE group billing, {READ}, WRITE topic spare"
SCHEDULED, DUE = {"topic": "orders", "id": "m"}, {"due": {"delay_ms": 10**9}}
SUBJECT, BASE = {"subject": "orders-value"}, {"schema_type": 1, "text": '"string"'}
PROPOSED = {**SUBJECT, "schema": {**BASE, "references": [{"name": "n", "subject": "base"}]}}
READ_SUBJECT, SEE_SUBJECT = "READ subject orders-value", "DESCRIBE subject orders-value"
READ_BASE, REGISTER = "READ subject base", "WRITE subject orders-value"
PAYER, TRANSACT = {"transactional_id": "payer"}, "WRITE transactional_id payer"
UNKNOWN = {**PAYER, "epoch": {"producer_id": 10**9}}
MAILS, EVENTS = {"vhost": "/", "name": "mails"}, {"vhost": "/", "name": "events"}
ON_MAILS, ON_EVENTS = "topic mq.default.mails", "exchange default/events"
ENDS = {"source": "events", "destination": "events", "destination_kind": "exchange"}
BINDING = {"binding": {"vhost": "/", "source_kind": "exchange", **ENDS}}
ALTER, DESCRIBE = "ALTER cluster", "DESCRIBE cluster"
ANYBODY, USERS, NODES = "anybody", "", "nodes"
CASES: dict[str, tuple[str, dict[str, Any]]] = {
    "Publish": (WRITE, RECORD),
    "PublishStream": (WRITE, RECORD),
    "Subscribe": (READ, {"topic": "orders", "start": 1}),
    "Handshake": (USERS, {"min_protocol_version": 1, "max_protocol_version": 1}),
    "GetMetadata": (SEE, {"topics": ["orders"]}),
    "InitProducer": (USERS, {}),
    "Produce": (WRITE, {"entries": [{**ORDERS, "batch": good_batch()}]}),
    "Fetch": (READ, {"partitions": [ORDERS], "credit_bytes": 1_000}),
    "ListOffsets": (SEE, {"queries": [{**ORDERS, "spec": 1}]}),
    "TrimPartitions": ("DELETE topic orders", {"trims": [ORDERS]}),
    "EraseKeys": ("DELETE topic orders", {**ERASURE, "partitions": [0], "keys": [b"key"]}),
    "DescribeErasure": (SEE, {**ERASURE, "orders": [{}]}),
    **dict.fromkeys(("TakeCut", "ReadCut", "HoldQueues", "RestoreState"), (ALTER, {})),
    "ReadFrames": (f"{ALTER}, {READ}", ORDERS),
    "RestoreFrames": (f"{ALTER}, {WRITE}", ORDERS),
    "FindCoordinator": (SEE_GROUP, GROUP),
    "Membership": (
        f"READ group joined, {READ}",
        {"join": {"group": "joined", "member_id": "m", "topics": ["orders"]}},
    ),
    "CommitOffsets": (CONSUME, OFFSETS),
    "FetchOffsets": (f"{SEE_GROUP}, {SEE}", PARTITIONS),
    "ListGroups": (SEE_GROUP, {}),
    "DescribeGroup": (f"{SEE_GROUP}, {SEE}", GROUP),
    "ResetOffsets": (CONSUME, OFFSETS),
    "DeleteOffsets": (f"DELETE group billing, {READ}", PARTITIONS),
    "DeleteGroup": ("DELETE group billing", GROUP),
    "FindTransactionCoordinator": ("DESCRIBE transactional_id payer", PAYER),
    "InitTransactions": (TRANSACT, {**PAYER, "timeout_ms": 60_000}),
    "StageOffsets": (f"{TRANSACT}, {CONSUME}", {**UNKNOWN, **OFFSETS}),
    "EndTransaction": (TRANSACT, UNKNOWN),
    "CreateQueue": (DEFINE, DEFINED),
    "AlterQueue": (DEFINE, DEFINED),
    "DeleteQueue": ("DELETE group billing", QUEUE),
    "PurgeQueue": ("DELETE group billing", QUEUE),
    "SeekQueue": ("DELETE group billing, READ topic orders", QUEUE),
    "ResolveDeadLetters": ("DELETE group billing, READ topic spare", {**QUEUE, "topic": "spare"}),
    "DescribeQueue": (SEE_GROUP, QUEUE),
    "ListQueues": (SEE_GROUP, {}),
    "Receive": (CONSUME, QUEUE),
    "Consume": (CONSUME, {"start": QUEUE}),
    "Peek": (CONSUME, QUEUE),
    "Settle": (CONSUME, {**QUEUE, "settlements": [{"disposition": 1}]}),
    "Schedule": (WRITE, {**SCHEDULED, **DUE}),
    "ListScheduled": (READ, {"topic": "orders"}),
    "CancelScheduled": (WRITE, {**SCHEDULED, "id": "other"}),
    "Reschedule": (WRITE, {**SCHEDULED, **DUE}),
    "RegisterSchema": (f"{REGISTER}, {READ_BASE}", PROPOSED),
    "ImportSchema": (f"WRITE subject *, {READ_BASE}", {**PROPOSED, "schema_id": 2}),
    "FindSchema": (f"{READ_SUBJECT}, {READ_BASE}", PROPOSED),
    "CheckCompatibility": (f"{READ_SUBJECT}, {READ_BASE}", PROPOSED),
    "GetSchema": (READ_SUBJECT, {"schema_id": 2}),
    "ListSchemaUses": (READ_SUBJECT, {"schema_id": 2}),
    "ListSubjects": (SEE_SUBJECT, {}),
    "ListSubjectVersions": (SEE_SUBJECT, SUBJECT),
    "GetSubjectVersion": (READ_SUBJECT, SUBJECT),
    "ListReferrers": (SEE_SUBJECT, SUBJECT),
    "DeleteSubjectVersions": ("DELETE subject orders-value", SUBJECT),
    "GetSubjectConfig": (SEE_SUBJECT, SUBJECT),
    "AlterSubjectConfig": ("ALTER_CONFIGS subject orders-value", SUBJECT),
    "ListTransactions": ("DESCRIBE transactional_id idle", {}),
    "DescribeTransaction": ("DESCRIBE transactional_id idle", {"transactional_id": "idle"}),
    "AbortTransaction": ("WRITE transactional_id idle", {"transactional_id": "idle"}),
    **dict.fromkeys(("DescribeMessaging", "ListVirtualHosts", "ListConnections"), (DESCRIBE, {})),
    **dict.fromkeys(("CreateVirtualHost", "DeleteVirtualHost"), (ALTER, {"vhost": "shop"})),
    **dict.fromkeys(("ListExchanges", "ListBindings"), (f"DESCRIBE {ON_EVENTS}", {})),
    **dict.fromkeys(("ListMessagingQueues", "ListConsumers"), (f"DESCRIBE {ON_MAILS}", {})),
    **dict.fromkeys(("DeclareBinding", "DeleteBinding"), (f"READ {ON_EVENTS}", BINDING)),
    "DeclareExchange": (f"CREATE {ON_EVENTS}", {**EVENTS, "type": "topic"}),
    "DeleteExchange": (f"DELETE {ON_EVENTS}", EVENTS),
    "DeclareMessagingQueue": (f"CREATE {ON_MAILS}", MAILS),
    "PurgeMessagingQueue": (f"READ {ON_MAILS}", MAILS),
    "DeleteMessagingQueue": (f"DELETE {ON_MAILS}", MAILS),
    "PublishMessage": (f"WRITE {ON_EVENTS}", {"vhost": "/", "exchange": "events"}),
    "TakeMessages": (
        f"READ {ON_MAILS}",
        {"vhost": "/", "queue": "mails", "count": 1, "then": "requeue"},
    ),
    "CloseConnection": (ALTER, {"connection_id": f"1-{0:016}"}),
    **dict.fromkeys(("DescribeMqtt", "ListMqttSessions"), (DESCRIBE, {})),
    "DeleteMqttSession": (ALTER, {"vhost": "/", "client_id": "lamp"}),
    "ListRetainedMessages": ("READ mqtt_topic #", {"topic_filter": "#"}),
    "DeleteRetainedMessages": ("WRITE mqtt_topic lamp", {"vhost": "/", "topic_filter": "lamp"}),
    "CreateTopic": ("CREATE topic new", {"name": "new", "validate_only": True}),
    "AlterTopic": ("ALTER_CONFIGS topic orders", {**NAME, "set": {"retention.ms": "-1"}}),
    "AddPartitions": ("ALTER topic orders", {**NAME, "partition_count": 2, "validate_only": True}),
    "DeleteTopic": ("DELETE topic spare", {"name": "spare"}),
    "ListTopics": (SEE, {}),
    "DescribeTopic": (SEE, NAME),
    "DescribeCluster": (DESCRIBE, {}),
    "DescribeReplicas": (DESCRIBE, {}),
    "GetMetricHistory": (DESCRIBE, {}),
    "ListMoves": (DESCRIBE, {}),
    "SetNodeCondition": (ALTER, {"node_id": 1}),
    "RemoveNode": (ALTER, {"node_id": 1}),
    "SetControllers": (ALTER, {"node_ids": [1]}),
    "RaiseClusterVersion": (ALTER, {}),
    "MovePartitions": (ALTER, {"assignments": [{"topic": "orders", "node_ids": [1]}]}),
    "SetReplicationFactor": (ALTER, {"topic": "orders", "replication_factor": 1}),
    "Rebalance": (ALTER, {}),
    "ForceRecoverPartition": (NODES, {"topic": "orders", "dry_run": True}),
    "ForceRecoverMetadata": (NODES, {"dry_run": True}),
    "Login": (ANYBODY, {"mechanism": "SCRAM-SHA-256", "message": b"n,,n=a,r=b"}),
    "WhoAmI": (USERS, {}),
    "DescribeAccess": (DESCRIBE, {}),
    "CheckAccess": (DESCRIBE, {"resource_type": 4}),
    "AlterAccess": (ALTER, {"put": [{"user": {"name": "new"}}]}),
    "Check": (ANYBODY, {}),
    "Watch": (USERS, {}),
    "ServerReflectionInfo": (USERS, {"list_services": "*"}),
    "PeerEndpoint": (ANYBODY, {}),
    **{name: (NODES, {}) for name in ("Control", "Append", "Bulk", "DescribeNode", "Execute")},
    **{name: (NODES, {}) for name in ("ReadLog", "ListMembers", "AwaitMetadata", "Watermarks")},
    "Call": (NODES, {}),
    "Carry": (NODES, {}),
    "Inspect": (NODES, {}),
}
"""Who may, and a request."""
OF_THE_HANDLER = {
    "ResolveDeadLetters": "INVALID_REQUEST",
    "StageOffsets": "PRODUCER_FENCED",
    "EndTransaction": "PRODUCER_FENCED",
    "ReadCut": "LEADER_NOT_AVAILABLE",
    "RestoreFrames": "INVALID_REQUEST",
    "RemoveNode": "NODE_IN_USE",
    "ForceRecoverPartition": "RECOVERY_REFUSED",
    "ForceRecoverMetadata": "RECOVERY_REFUSED",
    "Execute": "UNSUPPORTED_VERSION",
    "ReadLog": "OFFSET_NOT_AVAILABLE",
    **dict.fromkeys(("DescribeTransaction", "AbortTransaction"), "UNKNOWN_TRANSACTIONAL_ID"),
    **dict.fromkeys(("Control", "Append", "Bulk"), "INVALID_ARGUMENT"),
}
"""What is answered to who got through, where that is not OK."""
LISTED = {
    **dict.fromkeys(("ListExchanges", "ListBindings"), '"events"'),
    "ListMessagingQueues": '"mails"',
    "ListQueues": '"billing"',
    "ListTopics": '"orders"',
    "ListSubjects": '"orders-value"',
    "ListGroups": '"billing"',
    "DescribeGroup": "offsets {",
}
"""What is left out instead of a refusal."""
DENIED = "PERMISSION_DENIED"


def all_methods():
    names = (
        ".".join(path.relative_to(PROTO).with_suffix("").parts) for path in PROTO.rglob("*.proto")
    )
    modules = [health_pb2, reflection_pb2, *(import_module(f"{name}_pb2") for name in names)]
    services = [each for module in modules for each in module.DESCRIPTOR.services_by_name.values()]
    found = [(service.full_name, method.name) for service in services for method in service.methods]
    return sorted([*found, ("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo")])


def outcome_of(method, data):
    response = method.response.FromString(data)
    lists = (getattr(response, name, ()) for name in ("results", "answers", "topics"))
    for part in (response, *(entry for entries in lists for entry in entries)):
        if hasattr(part, "error") and part.error.reason:
            return part.error.reason
    return "OK" if LISTED.get(method.path.rpartition("/")[2], "") in str(response) else DENIED


class ClosedNode:
    def __init__(self, cluster, admin, channel):
        self._cluster, self._admin, self._channel, self._numbers = cluster, admin, channel, count()
        self._almighty = self.user(
            "ALL topic *",
            "ALL group *",
            "ALL subject *",
            "ALL transactional_id *",
            "ALL exchange *",
        )
        admin.create_topic("orders", partitions=1)
        assert self.call(Method("Publish"), RECORD, self._almighty) == "OK"
        base, register = {"subject": "base", "schema": BASE}, Method("RegisterSchema")
        until(lambda: self.call(register, base, self._almighty) == "OK", "a subject")
        init = Method("InitTransactions"), CASES["InitTransactions"][1], self._almighty
        until(lambda: self.call(*init) == "OK", "a transactional id")

    def restore(self, service):
        """What methods delete."""
        if service.endswith("MessagingService"):
            for name in ("DeclareExchange", "DeclareMessagingQueue", "DeclareBinding"):
                assert self.call(Method(name), CASES[name][1], self._almighty) == "OK"
            return
        self.call(Method("CreateTopic"), {"name": "spare"}, self._almighty)
        until(
            lambda: self.call(Method("CommitOffsets"), OFFSETS, self._almighty) == "OK", "a group"
        )
        until(lambda: self.call(Method("CreateQueue"), DEFINED, self._almighty) == "OK", "a queue")
        assert self.call(Method("RegisterSchema"), PROPOSED, self._almighty) == "OK"

    def user(self, *grants, but=None):
        name = f"user-{next(self._numbers)}"
        key, token = new_api_key(name, os.urandom(40))
        denials = [acl(name, but, deny=True)] if but else []
        self._admin.alter_access(
            put=[User(name), key, *(acl(name, each) for each in grants), *denials]
        )
        return token

    def call(self, method, fields, token=""):
        requests: SimpleQueue[bytes | None] = SimpleQueue()
        requests.put(method.request(**fields).SerializeToString())
        if not method.is_stream:
            requests.put(None)
        metadata = (("authorization", f"Bearer {token}"),) if token else ()
        call = self._channel.stream_stream(method.path)(iter(requests.get, None), 60, metadata)
        try:
            return outcome_of(method, next(call))
        except grpc.RpcError:
            details = dict(call.trailing_metadata()).get("grpc-status-details-bin", b"")
            return failure_reason_of(CallFailed(StatusCode[call.code().name], "", details))
        finally:
            requests.put(None)
            call.cancel()

    async def call_as_node(self, method, fields):
        network = NodeNetwork(NodeConfig(certs_dir=str(self._cluster.certs / "node-1")))
        channel = network.connect(self._cluster.bootstrap)
        try:
            stream = channel.stream(method.path)
            await stream.send(method.request(**fields).SerializeToString())
            return outcome_of(method, await stream.receive())
        except CallFailed as failure:
            return failure_reason_of(failure)
        finally:
            await channel.close()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    cluster = LocalCluster(tmp_path_factory.mktemp("matrix"), 1, secure=True)
    try:
        asyncio.run(cluster.start())
        security = Security(
            ca_file=cluster.ca_file, user="admin", password_file=cluster.password_file
        )
        trust = grpc.ssl_channel_credentials(cluster.ca_file.read_bytes())
        with (
            Admin(cluster.bootstrap, security=security, policy=PATIENT) as admin,
            grpc.secure_channel(
                cluster.bootstrap, trust, [("grpc.enable_http_proxy", 0)]
            ) as channel,
        ):
            yield ClosedNode(cluster, admin, channel)
    finally:
        cluster.kill_all()


def test_every_method_has_the_rule_that_is_expected():
    assert all_methods() == sorted((service, name) for service in RULES for name in RULES[service])
    for service, name in all_methods():
        rule, expected = RULES[service][name], CASES[name][0]
        rights = (each for each in (*rule.permissions, rule.per_entry_permission) if each)
        said = {f"{each.operation.name} {each.resource_type.name.lower()}" for each in rights}
        who = USERS if rule.callers is AllowedCallers.USERS else rule.callers.value
        assert (said or {who}) == {" ".join(each.split()[:2]) for each in expected.split(", ")}, (
            name
        )


@pytest.mark.parametrize(("service", "name"), all_methods())
def test_a_method_is_for_those_of_its_rule_alone(node, service, name):
    method, (who, fields) = Method(name, service), CASES[name]
    through, everything = OF_THE_HANDLER.get(name, "OK"), ("ALL topic", "ALL group", "ALL cluster")
    grants = [] if who in {ANYBODY, USERS, NODES} else who.split(", ")
    if fields is BINDING:  # The rule names only the permission on the source.
        grants.append(f"WRITE {ON_EVENTS}")
    node.restore(service)
    strangers = [node.call(method, fields, token) for token in ("", node.user() + "0")]
    if who == ANYBODY:
        assert strangers == [through] * 2
    elif who == NODES and not service.startswith("streamlog.v1"):
        assert {*strangers, node.call(method, fields, node.user(*everything))} == {"UNIMPLEMENTED"}
    else:
        assert strangers == ["AUTHENTICATION_REQUIRED", "AUTHENTICATION_FAILED"]
        lacking = [node.user(*everything, but=each) for each in grants]
        if who != USERS:
            lacking += [
                node.user(),
                node.user("ALL topic other", "ALL group other", "ALL subject x"),
            ]
        if who == NODES:
            lacking.append(node.user(*everything))
        if name in {"ListTransactions", "ListConsumers", "ListRetainedMessages"}:
            lacking = []  # There are none. Unit tests hide some.
        assert [node.call(method, fields, token) for token in lacking] == [DENIED] * len(lacking)
        if who != NODES:
            assert node.call(method, fields, node.user(*grants)) == through
    node.restore(service)
    as_node = asyncio.run(node.call_as_node(method, fields))
    assert as_node == ("UNIMPLEMENTED" if name == "PeerEndpoint" else through)
