"""Decisions about classic groups. After each the coordinator restarts from its snapshot and log."""

from contextlib import contextmanager, suppress
from random import Random

import pytest

from consumer_groups.commands import (
    ClassicCommit,
    ClassicJoin,
    ClassicLeave,
    ClassicSync,
    DeleteGroup,
    DeleteOffsets,
    ExpireMember,
    ExpireOffsets,
    ExpiryCause,
    Join,
    Leave,
    NonMemberCommit,
    ResetOffsets,
    TopicsChanged,
)
from consumer_groups.coordinator import checks, classic_checks, offsets, queries
from consumer_groups.coordinator.classic import classic_phase
from consumer_groups.errors import GroupError
from consumer_groups.types import ClassicAssignment, ClassicCaller, MemberInfo, Subscription
from tests.properties.consumer_groups.group_log import GroupLog
from tests.unit.consumer_groups.group_bench import NAME, A, B, C, catalog, clicks, orders, positions


class Bench(GroupLog):
    @property
    def group(self):
        return self.state.groups[NAME]

    @property
    def at(self):
        return classic_phase(self.group).name, self.group.epoch

    def execute(self, command):
        response = super().execute(command)
        self.restart()
        self.take_snapshot()
        return response

    def join(self, member, protocols="x", data=b"", *, kind="consumer", **more):
        """A protocol for each letter."""
        name, topics = more.pop("name", NAME), Subscription(more.pop("topics", ("orders",)))
        new = more.pop("new", name not in self.state.groups or member not in self.group.members)
        info, metadata = MemberInfo(member, topics, **more), (data,) * len(protocols)
        self.execute(ClassicJoin(name, info, kind, (*protocols,), metadata, catalog(), 1, new))

    def caller(self, member, generation=None, instance=""):
        generation = self.group.members[member].epoch if generation is None else generation
        return ClassicCaller(NAME, member, instance, generation)

    def sync(self, member, sent):
        assignments = tuple(ClassicAssignment(key, data, orders(0)) for key, data in sent.items())
        self.execute(ClassicSync(self.caller(member), assignments))

    def commit(self, *caller, of=None):
        offsets = positions(orders(0) + clicks(0))
        self.execute(ClassicCommit(self.caller(*caller), offsets, of or catalog(), 1))


@contextmanager
def refused(reason, text=""):
    with pytest.raises(GroupError, match=f"^{reason}: .*{text}"):
        yield


@pytest.fixture
def bench():
    """A static leader A and B, in generation 2."""
    made = Bench()
    made.join(A, instance_id="i")
    made.join(B)
    assert made.at == ("JOINING", 2)
    made.join(A, instance_id="i")
    made.sync(B, {B: b"not the leader's"})
    assert made.at == ("SYNCING", 2)
    made.sync(A, {A: b"a", C: b"of nobody"})
    return made


def test_repeated_requests_change_nothing(bench):
    before = bench.state
    bench.join(B)
    bench.sync(A, {A: b"again"})
    assert bench.state == before
    assert [each.assignment for each in bench.group.members_in_join_order()] == [b"a", b""]
    bench.execute(TopicsChanged(NAME, catalog(2, orders=5), 1))
    assert bench.at == ("STABLE", 2)


@pytest.mark.parametrize(
    "change",
    [
        lambda b: b.join(A, instance_id="i"),
        lambda b: b.join(B, data=b"gave up a partition"),
        lambda b: b.join(B, "yx"),
        lambda b: b.join(C, instance_id="i", topics=("clicks",)),
        lambda b: b.execute(ClassicLeave(b.caller("", 0, "i"), 1)),
    ],
)
def test_what_begins_a_rebalance(bench, change):
    change(bench)
    assert bench.at == ("JOINING", 3)


def test_members_vote_among_the_protocols_that_all_offer(bench):
    bench.join(A, "zxy", instance_id="i")
    bench.join(C, "zyx")
    bench.join(B, "yx")
    assert (bench.group.assignor, bench.group.leader) == ("y", A)


def test_commits_count_until_the_next_generation_begins(bench):
    bench.join(C)
    bench.commit(B, 2)
    for generation in (0, 2, 3):
        with refused("STALE_MEMBER_EPOCH"):
            bench.commit(C, generation)
    bench.join(A, instance_id="i")
    bench.join(B)
    with refused("REBALANCE_IN_PROGRESS"):
        bench.commit(B, 3)
    bench.sync(A, {})
    bench.commit(B, 3)
    with refused("STALE_MEMBER_EPOCH"):
        bench.commit(B, 2)


def test_commits_keep_to_the_catalog_and_the_bound(bench, monkeypatch):
    with refused("STALE_CATALOG"):
        bench.commit(B, of=catalog(0))
    with refused("UNKNOWN_TOPIC"):
        bench.commit(B, of=catalog(2, clicks=0))
    monkeypatch.setattr(offsets, "COMMITTED_OFFSETS_MAX", 1)
    with refused("TOO_MANY_COMMITS"):
        bench.commit(B)


def test_a_static_member_fences_its_predecessor(bench):
    bench.join(C, data=b"owns nothing", instance_id="i")
    assert bench.at == ("STABLE", 2)
    assert (bench.group.leader, bench.group.members[C].assignment) == (C, b"a")
    with refused("INSTANCE_ID_IN_USE"):
        bench.commit(A, 2, "i")
    bench.join(C, instance_id="i")
    bench.join(B)
    bench.join("d", instance_id="i")
    assert bench.at == ("JOINING", 4)


def test_a_late_rebalance_timer_spares_who_has_joined(bench):
    bench.join(B, data=b"other")
    for member in (B, A):
        bench.execute(
            ExpireMember(NAME, member, bench.caller(B).generation, ExpiryCause.REBALANCE, 1)
        )
    assert (bench.at, bench.group.leader) == (("SYNCING", 4), B)


def test_offsets_stay_under_members_and_through_changes_of_protocol(bench):
    bench.commit(A)
    native, moved = (
        Join(NAME, MemberInfo(C, Subscription.of("orders")), catalog(), 1),
        positions(orders(0), 9),
    )
    for reason, command in (
        ("GROUP_NOT_EMPTY", ResetOffsets(NAME, moved, catalog(), 1)),
        ("GROUP_NOT_EMPTY", NonMemberCommit(NAME, moved, catalog(), 1)),
        ("GROUP_NOT_EMPTY", DeleteGroup(NAME)),
        ("GROUP_SUBSCRIBED", DeleteOffsets(NAME, orders(0))),
        ("INCONSISTENT_GROUP_PROTOCOL", native),
        ("INCONSISTENT_GROUP_PROTOCOL", ClassicSync(bench.caller(B), (), "consumer", "y")),
        ("UNKNOWN_MEMBER", Leave(NAME, A, 1)),
    ):
        with refused(reason):
            bench.execute(command)
    assert bench.execute(ExpireOffsets(NAME, 1, 10**9)).count == 0
    assert bench.execute(DeleteOffsets(NAME, clicks(0))).count == 1
    bench.join(B, topics=())
    with refused("GROUP_NOT_EMPTY"):
        bench.execute(DeleteOffsets(NAME, clicks(0)))
    for member in (A, B):
        bench.execute(ClassicLeave(bench.caller(member), 1))
    assert bench.execute(native).assignment.assigned[0].commit.offset == 5
    bench.check()
    with refused("INCONSISTENT_GROUP_PROTOCOL", "native"):
        bench.join(A)
    with refused("UNKNOWN_MEMBER"):
        bench.commit(C)
    bench.execute(Leave(NAME, C, 1))
    bench.join(A, kind="connect")
    assert (bench.group.protocol_type, bench.group.commit_count) == ("connect", 1)


@pytest.mark.parametrize(
    ("reason", "text", "fields"),
    [
        ("INCONSISTENT_GROUP_PROTOCOL", "'y'.*'x'", {"protocols": "y"}),
        ("INCONSISTENT_GROUP_PROTOCOL", "connect", {"kind": "connect"}),
        ("INCONSISTENT_GROUP_PROTOCOL", "must name", {"kind": ""}),
        ("INCONSISTENT_GROUP_PROTOCOL", "must name", {"protocols": ""}),
        ("INVALID_REQUEST", "17", {"protocols": "x" * 17}),
        ("INVALID_REQUEST", "printable", {"protocols": "x\n"}),
        ("INVALID_REQUEST", "249", {"instance_id": "i" * 250}),
        ("INVALID_REQUEST", "999", {"session_timeout_ms": 999}),
        ("INVALID_REQUEST", "instance id", {"member": A}),
        ("INVALID_GROUP_NAME", "", {"name": ""}),
        ("UNKNOWN_MEMBER", "", {"new": False}),
    ],
)
def test_bad_joins(bench, reason, text, fields):
    with refused(reason, text):
        bench.join(**{"member": C, **fields})


def test_members_and_their_bytes_are_bounded(bench, monkeypatch):
    monkeypatch.setattr(checks, "MEMBERS_PER_GROUP_MAX", 2)
    monkeypatch.setattr(classic_checks, "CLASSIC_BYTES_PER_GROUP_MAX", 10)
    monkeypatch.setattr(classic_checks, "CLASSIC_BYTES_MAX", 15)
    with refused("GROUP_FULL", "2 members"):
        bench.join(C)
    bench.join(B, data=bytes(9))
    bench.join(C, instance_id="i")
    with refused("GROUP_FULL", "11 bytes"):
        bench.sync(C, {B: bytes(2)})
    with refused("GROUP_FULL", "room for 5"):
        bench.join(A, data=bytes(6), name="other")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
def test_no_order_of_requests_strands_a_group_or_revives_a_generation(bench, seed):
    random, newest = Random(seed), 2
    for step in range(300):
        known = random.choice(sorted(bench.group.members) or [None])
        offer = random.choice(["x", "xy", "xy", "y"]), random.choice([b"", b"1"])
        with suppress(GroupError):
            match random.randrange(10) if known else 0:
                case 0:
                    bench.join(f"m{step}", *offer, instance_id=random.choice(["", "i", "j"]))
                case 1:
                    epoch = bench.caller(known).generation
                    assert bench.execute(
                        ExpireMember(NAME, known, epoch, ExpiryCause.SESSION, 1)
                    ).expired
                case 2 | 3:
                    bench.sync(known, {known: b"a"})
                case 4 | 5:
                    bench.commit(known, generation := newest - random.randrange(2))
                    assert generation == newest
                case _:
                    bench.join(
                        known, *offer, instance_id=bench.group.members[known].info.instance_id
                    )
        members, phase = bench.group.members_in_join_order(), bench.at[0]
        assert any(each.awaited for each in members) == (phase in ("JOINING", "SYNCING"))
        assert not members or classic_checks.common_protocols(members)
        assert not queries.unowned_partitions(bench.group)
        if phase in ("SYNCING", "STABLE"):
            newest = max(newest, bench.group.epoch)
            assert all(m.epoch == newest and bench.group.assignor in m.protocols for m in members)
