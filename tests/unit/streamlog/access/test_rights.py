"""What a user sees and may do beyond the matrix of methods."""

import pytest

from replication.errors import InvariantViolation
from replication.ports import CallFailed, Service
from streamlog.access import control
from streamlog.protocols.native.log import fetch
from tests.support.simulated.closed_world import acl


def test_a_method_without_a_rule_is_not_served(make_world):
    """Also on an open cluster, where whoever adds one tries it first."""

    async def handler(_call, request):
        return request

    guarded = make_world(authentication="off").parts(1).access.control.wrap_service
    with pytest.raises(InvariantViolation, match="no rule"):
        guarded(Service("streamlog.v1.LogService", {"Forgotten": handler}, {}))


def test_a_refusal_tells_neither_existence_nor_name(world):
    secret, token = world.topic("secret-1"), world.user("alice")
    told = set()
    for name in ("secret-1", "secret-2"):
        with pytest.raises(CallFailed) as refused:
            world.call("DescribeTopic", token, name=name)
        metadata = world.call("GetMetadata", token, topics=[name]).topics[0]
        answers = (
            refused.value,
            metadata.error.message,
            metadata.topic_id,
            world.publish(token, name),
        )
        told.add(str(answers).replace(name, ""))
    assert len(told) == 1
    answer = world.call("ListOffsets", token, queries=[{"topic_id": secret, "partition": 9}])
    assert answer.answers[0].error.reason == "PERMISSION_DENIED"
    assert "secret" not in str(answer)


def test_lists_leave_out_what_may_not_be_described(world):
    names = ("a-secret", "own", "z-secret")
    ids = [world.topic(name) for name in names]
    world.call("FindCoordinator", world.admin, group="own")
    world.run(2)
    for group in names:
        world.call(
            "CommitOffsets", world.admin, group=group, offsets=[{"topic_id": n} for n in ids]
        )
    token = world.user("alice", "READ topic own", "READ group own")
    topics, groups = (world.call(each, token, page_size=1) for each in ("ListTopics", "ListGroups"))
    assert (topics.topics[0].name, groups.groups[0].group) == ("own", "own")
    assert topics.next_page_token == groups.next_page_token == ""
    assert len(world.call("GetMetadata", token, all_topics=True).topics) == 1
    for method in ("FetchOffsets", "DescribeGroup"):
        assert [each.topic_id for each in world.call(method, token, group="own").offsets] == [
            ids[1]
        ]


def test_committed_offsets_can_not_be_read_as_a_topic(world):
    world.call("FindCoordinator", world.admin, group="g")
    topic = world.call("DescribeTopic", world.admin, name="__consumer_offsets").topic
    stream = world.open("Fetch", world.user("alice", "ALL group *"))
    answer = stream.ask(partitions=[{"topic_id": topic.topic_id}], credit_bytes=1_000)
    assert answer.error.reason == "PERMISSION_DENIED"


def test_the_gateway_does_not_lend_its_rights(make_world):
    """It writes and reads as a node, at whichever node leads."""
    world = make_world(nodes=3)
    world.topic("own")
    world.topic("secret")
    token = world.user("alice", "ALL topic own")
    for node in (1, 2, 3):
        answer = world.call("Publish", token, node, topic="own", records=[{}, {"topic": "secret"}])
        assert [each.error.reason for each in answer.results] == ["", "PERMISSION_DENIED"]
        assert world.open("Subscribe", token, node).ask(topic="secret") == "PERMISSION_DENIED"


def test_a_member_subscribes_only_to_what_it_may_read(world):
    secret = world.topic("secret")
    world.topic("eu.shop")
    token = world.user("alice", "READ group g*", "READ topic eu.*")
    world.alter(acl("alice", "READ topic eu.hr.pay", deny=True))
    world.call("FindCoordinator", token, group="g")
    world.run(2)

    def joined(**subscription):
        stream = world.open("Membership", token)
        stream.ask(join={"group": "g", "member_id": "m", **subscription})
        return stream

    assert joined(pattern=r"eu\.(shop|web)\..*").end is None
    assert joined(pattern="(").end == "INVALID_PATTERN"
    for pattern in (".*", "eu.shop", r"eu\..*", r"eu\.shop|secret", r"(eu\.shop)?secret"):
        assert joined(pattern=pattern).end == "PERMISSION_DENIED"
    for later in (
        {"join": {"group": "g", "member_id": "m", "topics": ["eu.shop", "secret"]}},
        {"commit": {"offsets": [{"topic_id": secret}]}},
    ):
        assert joined(topics=["eu.shop"]).ask(**later) == "PERMISSION_DENIED"
    coming = [{"topic_id": 99}]
    assert (
        world.outcome("CommitOffsets", token, group="g", offsets=coming) == "METADATA_UNAVAILABLE"
    )


def test_one_user_can_not_take_all_streams(world, monkeypatch):
    monkeypatch.setattr(control, "STREAMS_PER_USER_MAX", 2)
    token = world.user("alice")
    streams = []
    for each in (token, token, token, world.admin):
        streams.append(world.open("Fetch", each))
        world.run(1)
    assert [each.end for each in streams] == [None, None, "OVERLOADED", None]
    streams[0].cancel()
    world.run(1)
    assert world.open("Watch", token).ask().status


def test_refusals_of_a_fetch_stream_do_not_pile_up(world, monkeypatch):
    monkeypatch.setattr(fetch, "UNSENT_ERRORS_MAX", 10)
    wanted = [{"topic_id": world.topic("secret")}] * 11
    stream = world.open("Fetch", world.user("alice"))
    stream.send(partitions=wanted)
    world.run(1)
    assert stream.end == "OVERLOADED"
