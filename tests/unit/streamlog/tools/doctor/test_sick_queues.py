"""The doctor and `queue describe` say why a queue loses messages or does not deliver them."""

import json

import pytest

from streamlog.client import Client, Security
from streamlog.tools.doctor import diagnose
from tests.support.doctor_commands import proves
from tests.support.simulated.closed_world import PASSWORD, acl


@pytest.mark.long
@proves("queue_near_retention", "queue alter")
def test_a_queue_is_near_its_retention(cluster_of):
    world = cluster_of(1, retention_check_ms=500)
    world.complete(world.admin.alter_topic("orders", config={"retention.ms": "20s"}))
    world.complete(world.admin.create_queue("work", topic="orders", settings={"max.open": 1}))
    world.write(3)
    world.finds()
    (near,) = world.finds("queue_near_retention")
    assert "a backlog of 3 messages" in near.problem
    assert "% of its retention" in world.type("streamlog queue describe work")
    world.type(near.command)
    world.run(40)
    world.finds()
    described = world.complete(world.admin.describe_queue("work"))
    assert (described.backlog >= 3, described.totals.deleted) == (True, 0)


def test_the_doctor_says_that_retention_has_deleted_messages(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.alter_topic("orders", config={"retention.ms": "20s"}))
    world.complete(world.admin.create_queue("work", topic="orders"))
    *_, last = world.write(3)
    world.complete(world.admin.trim({("orders", 0): last}))
    (near,) = world.finds("queue_near_retention")
    assert "2 messages deleted before their delivery" in near.problem


@proves("queue_without_owner", "queue alter")
def test_a_queue_has_no_owner(cluster_of):
    world = cluster_of(1, authentication="optional")
    world.complete(world.admin.create_queue("work", topic="orders"))
    world.complete(world.admin.create_user("ada", PASSWORD))
    world.complete(
        world.admin.alter_access(
            put=[acl("ada", f"ALL {kind}") for kind in ("topic", "group", "cluster")]
        )
    )
    key = world.complete(world.admin.create_api_key("ada"))
    world.connection["security"] = Security(token=key.token)
    client = Client(**world.connection)

    def ownerless():
        found = world.complete(diagnose(client))
        return [each for each in found if each.check == "queue_without_owner"]

    (finding,) = ownerless()
    world.type(finding.command)
    assert not ownerless()
    assert "owned by ada" in world.type("streamlog queue describe work")
    assert "ada owns the queue work" in world.type("streamlog user delete ada --force --dry-run")
    world.complete(client.close(0))


def test_describe_counts_the_dead_letters_that_wait(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.create_queue("work", topic="orders"))
    world.write(3)

    async def reject():
        async with world.client.queue("work") as queue:
            await queue.reject(await queue.receive(3, timeout_ms=5_000))

    world.complete(reject())
    world.run(1)
    world.complete(world.admin.redrive_dead_letters("work", limit=1))
    assert "dead letters: 2 waiting, 0 not stored yet" in world.type(
        "streamlog queue describe work"
    )
    told = json.loads(world.type("streamlog queue describe work -o json"))
    assert (told["dead_letters_waiting"], told["backlog"], told["totals"]["redriven"]) == (2, 1, 1)


def test_describe_counts_the_messages_that_are_not_due_yet(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.create_queue("work", topic="orders"))
    assert "scheduled" not in world.type("streamlog queue describe work")
    assert world.parts(1).cluster.view.topic("__schedules") is None
    world.complete(world.client.schedule("orders", b"later", delay=3_600))
    assert "scheduled: 1 for its topics" in world.type("streamlog queue describe work")
