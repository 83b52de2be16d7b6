"""A plan points out exactly the changes that can lose data, and keeps denials in force."""

import pytest

from streamlog.client import Acl, Admin, Operation, ResourceType
from streamlog.tools.cluster_file.access import access_steps
from streamlog.tools.cluster_file.layout import ClusterLayout
from streamlog.tools.cluster_file.parsing import parse_layout
from streamlog.tools.cluster_file.queues import queue_step
from streamlog.tools.cluster_file.topics import topic_steps
from tests.support.fakes.fake_nodes import FakeCluster

COMPACT = "cleanup.policy: compact"


@pytest.fixture
async def admin():
    return Admin("one:1", environment=FakeCluster("one:1").environment())


def test_a_nats_subject_in_an_acl_gets_a_warning(admin):
    wanted = parse_layout("acls: [{principal: '*', deny: [read], mqtt_topic: 'orders.>'}]")
    (step,) = access_steps(admin, parse_layout("acls: []"), wanted, [])
    assert step.changes[0].warnings[0].endswith("write 'orders/#'")


@pytest.mark.parametrize(
    ("before", "after", "loses"),
    [
        ("retention.ms: unlimited", "", True),
        ("retention.ms: 1d", "", False),
        ("", "retention.ms: 9223372036854775807", False),
        ("", "retention.bytes: 1GiB", True),
        ("", COMPACT, True),
        (COMPACT, "", True),
        (COMPACT, "retention.ms: -1", False),
        (COMPACT, f"{COMPACT}, retention.ms: 1h", False),
        (COMPACT, f"{COMPACT}, delete.retention.ms: 1h", True),
        (f"{COMPACT}, min.compaction.lag.ms: 1d", COMPACT, True),
    ],
)
def test_a_topic(admin, before, after, loses):
    text = f"topics: {{a: {{settings: {{{before}}}}}, b: {{settings: {{{after}}}}}}}"
    (step,) = topic_steps(admin, "a", *parse_layout(text).topics.values())
    assert bool(step.changes[0].losses) == loses


@pytest.mark.parametrize(
    ("keeps_more", "keeps_less"),
    [
        ("bindings: [a, b]", "bindings: [a]"),
        ("bindings: [a]", "bindings: [{topic: a, key: eu}]"),
        ("settings: {hold.retention: true}", ""),
        ("settings: {dead.letter.expired: true}", ""),
    ],
)
def test_a_queue(admin, keeps_more, keeps_less):
    more, less = (
        parse_layout(f"queues: {{a: {{{each}}}}}").queues["a"] for each in (keeps_more, keeps_less)
    )
    for before, after in ((more, less), (less, more)):
        step = queue_step(admin, "a", before, after, ())
        assert step is not None
        assert bool(step.changes[0].losses) == (after is less)


def test_denials_are_added_first_and_deleted_last(admin):
    acls = [
        Acl("User:*", Operation.READ, ResourceType.TOPIC, f"t{n}", deny=n in {599, 600})
        for n in range(1_200)
    ]
    wanted = ClusterLayout(["acls"], access=dict.fromkeys(acls[:600], 1))
    first, last = access_steps(admin, ClusterLayout(["acls"]), wanted, acls[600:])
    assert str(first.changes[0]).startswith("create acl deny")
    assert str(last.changes[-1]).startswith("delete acl deny")
