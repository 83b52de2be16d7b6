"""An operator manages the entities of Service Bus, against whole nodes in virtual time."""

import json
from pathlib import Path

import pytest

from streamlog.client import Admin
from streamlog.files.small_files import UnusableFile
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.arguments import QueueOptions, queue_options
from streamlog.model.messaging.conditions import SQL_FILTER
from streamlog.tools.servicebus.config import parse_config
from streamlog.tools.servicebus.document import parse_lenient_json
from tests.support.cluster_versions import release_with
from tests.support.doctor_commands import proves
from tests.support.simulated.messaging_operator import operated
from tests.support.simulated.messaging_world import reason_of

APPLY = "servicebus apply Config.json"
RED = "events/subscriptions/red"


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with operated() as world:
        yield world


def document(sql="colour = 'red'", queue="Q", topic="Events", **properties):
    rule = {"Name": "r", "Properties": {"FilterType": "Sql", "SqlFilter": {"SqlExpression": sql}}}
    subscriptions = [{"Name": "All"}, {"Name": "Red", "Rules": [rule]}]
    ttl = {"DefaultMessageTimeToLive": "P1D"}
    space = {
        "Queues": [{"Name": queue, "Properties": properties}],
        "Topics": [{"Name": topic, "Properties": ttl, "Subscriptions": subscriptions}],
    }
    return {"UserConfig": {"Namespaces": [space], "Logging": {"Type": "File"}}}


def write(**options):
    Path("Config.json").write_text(json.dumps(document(**options)))


def applied(world, **options):
    write(**options)
    return world.type(f"streamlog {APPLY}")


def test_a_file_is_previewed_applied_and_repeated(world):
    write()
    assert "would create queue 'q'" in world.type(f"streamlog {APPLY} --dry-run")
    assert world.column("queue") == []
    assert f"created rule 'r' of '{RED}'" in applied(world)
    client = world.connect()
    for colour in ("red", "blue"):
        client.publish(colour.encode(), exchange="events", headers={"Colour": colour})
    assert "already matches" in applied(world)
    assert client.drain(RED) == [b"red"]
    assert client.drain("events/subscriptions/all") == [b"red", b"blue"]
    world.finds()


@pytest.mark.parametrize("step", ["declare_binding", "delete_binding"])
def test_an_interrupted_change_of_a_rule_leaves_no_gap(world, monkeypatch, step):
    async def fail(*_, **__):
        raise CommandFailed("interrupted")

    applied(world)
    write(sql="colour LIKE 'r%'")
    with monkeypatch.context() as patch:
        patch.setattr(Admin, step, fail)
        assert world.refusal(APPLY) == "interrupted"
    client = world.connect()
    client.publish(b"m", exchange="events", headers={"colour": "red"})
    assert "removed old rule 'r'" in world.type(f"streamlog {APPLY}")
    assert client.drain(RED) == [b"m"]
    assert len(client.list_bindings("events", RED)) == 1


def test_a_conflict_changes_nothing(world):
    applied(world)
    before = world.column("queue")
    write(topic="new", MaxDeliveryCount=3, LockDuration="PT5S")
    assert "MaxDeliveryCount is 10 in the cluster, but 3 in the file" in world.refusal(APPLY)
    write(topic="q", queue="events")
    assert world.refusal(APPLY).count("of that name") == 2
    assert world.column("queue") == before
    world.type("streamlog messaging queue delete q --yes")
    assert applied(world, LockDuration="PT5S").strip() == "created queue 'q'"


@pytest.mark.parametrize("keeps", [False, True])
def test_the_settings_decide_what_is_dead_lettered(world, keeps):
    applied(
        world,
        MaxDeliveryCount=2,
        DefaultMessageTimeToLive="PT5S",
        DeadLetteringOnMessageExpiration=keeps,
    )
    client = world.connect()
    client.publish(b"failed", b"expired")
    for _ in range(2):
        message = client.get()
        assert message.body == b"failed"
        client.settle([message], "requeued")
        client.flush()
    world.run(10)
    assert client.drain("q/$deadletterqueue") == [b"failed"] + [b"expired"] * keeps


def test_one_option_grants_a_subscription_and_its_dead_letters(world):
    applied(world)
    world.user("bob")
    grant = "bob --consumer --servicebus-queue Events/Subscriptions/Red"
    assert "note" not in world.type(f"streamlog acl allow {grant}")
    world.type("streamlog acl allow bob --producer --servicebus-topic Events")
    bob = world.connect(user="bob")
    bob.publish(b"m", exchange="events", headers={"colour": "red"})
    bob.settle([bob.get(RED)], "rejected")
    world.run(2)
    assert bob.drain(f"{RED}/$deadletterqueue") == [b"m"]
    assert reason_of(bob.get, "events/subscriptions/all") == "PERMISSION_DENIED"
    assert "whole name" in world.refusal(f"acl allow {grant} --prefix")
    assert "no queue 'events/subscriptions/reds'" in world.type(f"streamlog acl allow {grant}s")
    world.type(f"streamlog acl delete {grant}")
    assert reason_of(bob.get, RED) == "PERMISSION_DENIED"


def test_a_missing_permission_changes_nothing(world):
    world.type("streamlog acl deny admin --consumer --servicebus-topic events")
    write()
    assert "--operation read --servicebus-topic 'events'" in world.refusal(APPLY)
    assert world.column("queue") == []


@proves("messages_without_consumers", "messaging queue purge")
def test_the_doctor_does_not_advise_deleting_a_dead_letter_queue(world):
    client = world.connect()
    client.queue(name := "q/$deadletterqueue")
    client.publish(b"m", key=name)
    world.run(310)
    (found,) = world.finds("messages_without_consumers")
    world.type(f"{found.command} --yes")
    assert client.count_queue(name).messages == 0


def test_only_new_queues_have_their_arguments_checked(world):
    client = world.connect()
    assert reason_of(client.queue, lock_duration="1m") == "INVALID_REQUEST"
    assert reason_of(client.queue, requires_session=True, max_priority=2) == "INVALID_REQUEST"
    assert queue_options('{"x-lock-duration":"1m"}') == QueueOptions()


def test_an_older_cluster_refuses_entities_and_rules(monkeypatch, request):
    release_with(monkeypatch, VERSION_WITH_STREAMS - 1)
    world = request.getfixturevalue("world")
    write()
    assert "need cluster version 16" in world.refusal(APPLY)
    assert world.column("queue") == []
    client = world.connect()
    client.queue()
    rule = "amq.fanout", "queue", "q", "r", {SQL_FILTER: "1=0"}
    assert reason_of(client.bind, *rule) == "UNSUPPORTED_VERSION"


def test_all_mistakes_in_a_file_are_named_at_once():
    wrong = document(
        "a ==", "a b", LockDuration=30, MaxDeliveryCount=0, RequireSession=1, ForwardTo="x"
    )
    with pytest.raises(CommandFailed) as failure:
        parse_config(wrong)
    for each in (
        "rule 'r' of subscription 'Red' of topic 'Events': invalid SQL filter",
        "queue 'a b': its name may have only",
        "LockDuration is 30, but must be a positive duration",
        "MaxDeliveryCount is 0",
        "did you mean RequiresSession?",
        "ForwardTo is not supported",
    ):
        assert each in failure.value.message
    assert parse_config(document(ForwardTo="x"), ignore_unsupported=True).unsupported


def test_a_file_is_read_as_dotnet_reads_it():
    sql, never = "url = 'http://a/*,]'", "P10675199DT2H48M5.4775807S"
    loose = document(
        sql, lockduration="00:01:30", RequiresSession="True", DefaultMessageTimeToLive=never
    )
    text = "// Orders\r\n" + json.dumps(loose)[:-1] + ", /* the end */ }"
    config = parse_config(parse_lenient_json(text.encode("utf-16")))
    assert config == parse_config(document(sql, LockDuration="PT1M30S", RequiresSession=True))
    assert config.queues["q"]["x-lock-duration"] == 90_000
    assert config.queues[RED]["x-message-ttl"] == 86_400_000
    with pytest.raises(UnusableFile, match="'queues' twice"):
        parse_lenient_json(b'{"Queues": [], "queues": []}')
