"""Every operation of the client, by a caller without a login, without grants, with exactly the grants of
its rule, and as a node."""

from __future__ import annotations

import asyncio
import inspect
import re
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import streamlog.client
from streamlog.client import (
    Acl,
    Admin,
    AuthenticationFailed,
    Client,
    ClientError,
    PartitionAssignment,
    PermissionDenied,
    Quota,
    ResourceType,
    Worker,
)
from streamlog.client.operate.mqtt import MqttAdminMethods
from streamlog.model.access.rules import RULES, AllowedCallers
from tests.support.avro_schemas import FIRST
from tests.support.simulated.client_world import ClientWorld, simulated
from tests.support.simulated.sharing import new_world
from tests.support.tiers import tiered

RULE = {
    name: rule
    for service, rules in RULES.items()
    if service.startswith("streamlog.v1.")
    for name, rule in rules.items()
}
PAIR = ("orders", 0)
ADDRESS, RECEIPT = object(), object()
NAMES = {
    ResourceType.TOPIC: "orders",
    ResourceType.GROUP: "g",
    ResourceType.CLUSTER: "*",
    ResourceType.TRANSACTIONAL_ID: "payer",
    ResourceType.SUBJECT: "*",
}

OF_REGISTRY: dict[str, tuple[Any, ...]] = {
    "alter_subject_config": ("AlterSubjectConfig", "s"),
    "check_compatibility": ("CheckCompatibility", "s", FIRST),
    "delete_subject": ("DeleteSubjectVersions", "s"),
    "find_schema": ("FindSchema", "s", FIRST),
    "get_schema": ("GetSchema", 1),
    "get_subject_config": ("GetSubjectConfig", "s"),
    "get_subject_version": ("GetSubjectVersion", "s"),
    "import_schema": ("ImportSchema", "s", FIRST, 1),
    "list_referrers": ("ListReferrers", "s"),
    "list_schema_uses": ("ListSchemaUses", 1),
    "list_subject_versions": ("ListSubjectVersions", "s"),
    "list_subjects": ("ListSubjects",),
    "register_schema": ("RegisterSchema", "s", FIRST),
}
OF_ADMIN: dict[str, tuple[Any, ...]] = {
    "abort_transaction": ("AbortTransaction", "payer"),
    "add_partitions": ("AddPartitions", "orders", 2),
    "alter_access": ("AlterAccess",),
    "alter_topic": ("AlterTopic", "orders"),
    "begin_maintenance": ("SetNodeCondition", 1),
    "check_access": ("CheckAccess", ResourceType.CLUSTER),
    "check_erasure": ("DescribeErasure", "orders", RECEIPT),
    "create_api_key": ("AlterAccess", "alice"),
    "create_topic": ("CreateTopic", "orders-2"),
    "create_user": ("AlterAccess", "bob", None),
    "delete_group": ("DeleteGroup", "g"),
    "delete_group_offsets": ("DeleteOffsets", "g", [PAIR]),
    "delete_topic": ("DeleteTopic", "orders"),
    "describe_access": ("DescribeAccess",),
    "describe_cluster": ("DescribeCluster",),
    "describe_damage": ("DescribeReplicas", ADDRESS),
    "describe_group": ("DescribeGroup", "g"),
    "describe_node": ("DescribeReplicas", ADDRESS),
    "describe_replicas": ("DescribeReplicas", "orders"),
    "describe_transaction": ("DescribeTransaction", "payer"),
    "describe_topic": ("DescribeTopic", "orders"),
    "drain_node": ("SetNodeCondition", 1),
    "erase_keys": ("EraseKeys", "orders", ["k"]),
    "force_recover": ("ForceRecoverPartition", ADDRESS, *PAIR),
    "force_recover_cluster": ("ForceRecoverMetadata", ADDRESS),
    "group_offsets": ("FetchOffsets", "g"),
    "list_groups": ("ListGroups",),
    "list_moves": ("ListMoves",),
    "list_offsets": ("ListOffsets", [PAIR], "latest"),
    "list_transactions": ("ListTransactions",),
    "list_topics": ("ListTopics",),
    "metric_history": ("GetMetricHistory", "orders"),
    "move_partitions": ("MovePartitions", [PartitionAssignment(*PAIR, (1,))]),
    **{
        f"{verb}_queue": (f"{verb.title()}Queue", "g")
        for verb in ("create", "alter", "delete", "purge", "describe")
    },
    "list_dead_letters": ("DescribeQueue Fetch", "g"),
    "seek_queue": ("SeekQueue", "g", 0),
    "peek_queue": ("Peek", "g"),
    "queue_history": ("GetMetricHistory", "g"),
    "purge_dead_letters": ("ResolveDeadLetters", "g"),
    "redrive_dead_letters": ("ResolveDeadLetters", "g"),
    "list_queues": ("ListQueues",),
    "raise_cluster_version": ("RaiseClusterVersion",),
    "rebalance": ("Rebalance",),
    "remove_node": ("RemoveNode", 1),
    "reset_group_offsets": ("ResetOffsets", "g", {PAIR: 1}),
    "return_to_service": ("SetNodeCondition", 1),
    "set_controllers": ("SetControllers", [1]),
    "set_node_condition": ("SetNodeCondition", 1, "active"),
    "set_password": ("AlterAccess", "admin", None),
    "set_replication_factor": ("SetReplicationFactor", "orders", 1),
    "topic_rates": ("GetMetricHistory",),
    "trim": ("TrimPartitions", {PAIR: 0}),
    "who_am_i": ("WhoAmI",),
    **OF_REGISTRY,
}
"""By method: the call whose rule it has, and its arguments."""
OPTIONS: dict[str, dict[str, Any]] = {
    "alter_access": {"put": [Quota("*", 10**9)]},
    "alter_topic": {"config": {"retention.ms": -1}},
    "begin_maintenance": {"force": True},
    "create_queue": {"topic": "orders", "settings": {"dead.letter.topic": ""}},
    "create_topic": {"replication_factor": 1},
    "list_transactions": {"include_idle": True},
    "force_recover": {"dry_run": True},
    "force_recover_cluster": {"dry_run": True},
}
IMPOSSIBLE = {"drain_node", "remove_node", "force_recover", "force_recover_cluster"}
"""With one healthy node: who is let through hears that from the handler."""


async def consume(client: Client, **options: Any) -> None:
    async with client.consumer(**options) as consumer:
        if not options.keys() & {"topics", "pattern"}:
            consumer.assign([PAIR])
        assert (record := await consumer.getone()) is not None
        assert record.value == b"first"
        if options:
            await consumer.commit()


async def work(client: Client) -> None:
    async def handle(_: object) -> None:
        worker.stop()

    async with client.consumer(group="g", topics=["orders"], auto_commit_ms=None) as consumer:
        worker = Worker(consumer, handle)
        await worker.run()


async def read_splits(client: Client) -> None:
    splits = await client.read("orders").splits()
    assert [record.value async for record in client.read_splits(splits)] == [b"first"]


async def settle(client: Client) -> None:
    queue = client.queue("g")
    (message,) = await queue.receive()
    assert await message.ack()
    for _ in range(2):  # A worker that keeps polling opens its stream.
        assert not await queue.receive(timeout_ms=100)


async def transact(client: Client) -> None:
    async with client.producer(transactional_id="payer").transaction() as tx:
        await tx.commit_offsets(client.consumer(group="g", auto_commit_ms=None), {PAIR: 1})


OTHERS: dict[str, tuple[str, Callable[[Client], Awaitable[Any]]]] = {
    "send": ("Produce Login Handshake InitProducer", lambda c: c.producer().send("orders", b"")),
    "partitions_for": ("GetMetadata", lambda c: c.consumer().partitions_for("orders")),
    "assign": ("Fetch", consume),
    "read_splits": ("Fetch", read_splits),
    "commit": ("CommitOffsets", lambda c: consume(c, group="g")),
    "member": ("Membership FindCoordinator", lambda c: consume(c, group="g", topics=["orders"])),
    "pattern": ("Membership", lambda c: consume(c, group="g", pattern="orders.*")),
    "queue": ("Receive Consume Settle", settle),
    "schedule": ("Schedule", lambda c: c.schedule("orders", b"", delay=1)),
    "list_scheduled": ("ListScheduled", lambda c: c.list_scheduled("orders")),
    "cancel_scheduled": ("CancelScheduled", lambda c: c.cancel_scheduled("orders", "m")),
    "reschedule": ("Reschedule", lambda c: c.reschedule("orders", "m", delay=1)),
    "transaction": (
        "StageOffsets FindTransactionCoordinator InitTransactions EndTransaction",
        transact,
    ),
    "worker": ("Membership", work),
}
"""The call whose rule it has, and others that it must make."""
CALLS = {name: row[0].split() for name, row in (OF_ADMIN | OTHERS).items()}
NEED_THEIR_OWN_NODE = {
    # A user without other permissions must be able to cause the creation of internal topics.
    *OTHERS,
    # These change what `SharedClientWorld` does not restore.
    "alter_subject_config",
    "begin_maintenance",
    "check_erasure",
    "delete_subject",
    "erase_keys",
    "import_schema",
    "set_password",
}


@pytest.fixture
def world(request: pytest.FixtureRequest, name: str) -> Iterator[ClientWorld]:
    if name not in NEED_THEIR_OWN_NODE:
        yield request.getfixturevalue("shared_world")
        return
    with new_world(ClientWorld) as own_world:
        yield own_world


async def initialize(world: ClientWorld, name: str) -> None:
    """Make a transactional id known to its coordinator."""
    life, routing = world.node(1).life, world.parts(1).transactions.routing
    assert life is not None
    for work in (
        routing.locate(name),
        routing.call(name, lambda at: at.init_producer(name, 1_000, "")),
    ):
        task = life.loop.create_task(work)
        await asyncio.sleep(3)
        task.result()


async def carry_out(name: str, client: Client, address: str, receipt: str) -> Any:
    """No outcome waits for a timeout."""
    async with asyncio.timeout(8), client:
        if name in OTHERS:
            return await OTHERS[name][1](client)
        arguments = [
            address if each is ADDRESS else receipt if each is RECEIPT else each
            for each in OF_ADMIN[name][1:]
        ]
        try:
            return await getattr(client.admin(), name)(*arguments, **OPTIONS.get(name, {}))
        except ClientError as error:
            if name not in IMPOSSIBLE or type(error) is not ClientError:
                raise


@pytest.mark.parametrize("as_node", tiered([False, True], quick=1), ids=["user", "node"])
@pytest.mark.parametrize("name", CALLS)
@simulated
async def test_an_operation_needs_the_grants_of_its_rule_and_no_more(
    world: ClientWorld, name: str, as_node: bool
) -> None:
    rule = RULE[CALLS[name][0]]
    is_list = name in {
        "list_topics",
        "list_groups",
        "list_queues",
        "list_subjects",
        "list_transactions",
    }
    rights = [*rule.permissions, *filter(None, [rule.per_entry_permission])]
    if name in OF_REGISTRY:
        await world.admin.register_schema("s", FIRST)
    if name in OF_ADMIN and "transaction" in name:
        await initialize(world, "payer")
    if "group" in name:
        await world.admin.reset_group_offsets("g", {PAIR: 1}, create=True)
    if "queue" in name:
        await world.admin.create_queue("g", **OPTIONS["create_queue"])
    if "dead_letters" in name:
        rights += RULE["ResolveDeadLetters"].permissions[1:]
        await world.admin.create_queue(
            "g", topic="others", settings={"dead.letter.topic": "orders"}
        )
        await (await world.root.queue("g").receive())[0].reject()
        await asyncio.sleep(1)
    receipt = await world.admin.erase_keys("orders", ["k"]) if name == "check_erasure" else ""
    attempt = partial(carry_out, name, address=world.address, receipt=receipt)
    if as_node:
        assert await attempt(world.client(None, as_node=True)) or not is_list
        return
    with pytest.raises(AuthenticationFailed, match="AUTHENTICATION_REQUIRED"):
        await attempt(world.client(None))
    if is_list:
        assert await attempt(world.client()) == []
    elif rights or rule.callers is AllowedCallers.NODES:
        with pytest.raises(PermissionDenied):
            await attempt(world.client())
    for right in rights:
        kind = right.resource_type
        await world.grant(
            Acl("User:alice", right.operation, kind, NAMES[kind], kind is ResourceType.TOPIC)
        )
    if rule.callers is not AllowedCallers.NODES:
        found = await attempt(world.client())
        assert not is_list or len(found) == 1
    assert world.calls.keys() >= {*CALLS[name]}


@pytest.mark.long
def test_the_table_has_every_method_and_every_call() -> None:
    methods = {name for name, _ in inspect.getmembers(Admin, inspect.isfunction) if name[0] != "_"}
    # test_access_matrix.py and test_messaging_service.py cover the permissions of messaging.
    assert methods - {"close", *dir(MqttAdminMethods)} == OF_ADMIN.keys()
    source = "".join(map(Path.read_text, Path(streamlog.client.__file__).parent.rglob("*.py")))
    used = {name for name in RULE if re.search(rf'["}}/]{name}"|\b{name}Request\(', source)}
    used -= {*RULES["streamlog.v1.MessagingService"], *RULES["streamlog.v1.MqttService"]}
    assert used == {call for calls in CALLS.values() for call in calls}
