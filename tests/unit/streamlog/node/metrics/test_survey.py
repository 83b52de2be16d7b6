"""One replica at a time: what the survey counts it as."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from replication.multiraft.group import RaftGroup
from replication.raft.effects import Role
from replication.types import (
    DirectoryId,
    GroupCreation,
    GroupId,
    Membership,
    NodeId,
    Replica,
    ReplicaId,
)
from streamlog.cluster.membership_steps import LAG_OFFSETS_MAX
from streamlog.node.metrics import survey as module
from streamlog.node.metrics.survey import (
    LAGGING_PARTITIONS_SHOWN_MAX,
    ReplicaSurvey,
    most_lagging_partitions,
)

KEY = (7, 2)
LIVE = frozenset(NodeId(number) for number in (1, 2, 3))
MEMBERS = Membership(
    tuple(Replica(ReplicaId(n), NodeId(n), DirectoryId(n)) for n in (1, 2, 3)),
)


def look_at(live: frozenset[NodeId] = LIVE, **changes: Any) -> ReplicaSurvey:
    """The survey of one replica: of node 1, in term 5, which holds and knows 100 offsets."""
    progress = changes.pop("progress", {ReplicaId(n): 100 for n in (1, 2, 3)})
    end, needs_install = changes.pop("end", 100), changes.pop("needs_install", False)
    values: dict[str, Any] = {
        "creation": GroupCreation(GroupId(1), MEMBERS, ReplicaId(1), "partition", *KEY),
        "failed": None,
        "role": Role.FOLLOWER,
        "term": 5,
        "leader": NodeId(2),
        "is_established_leader": False,
        "is_installing": False,
        "last_leader_commit": (5, 100),
        "commit_end": 100,
        "membership": MEMBERS,
        "replica_id": ReplicaId(1),
        "log": SimpleNamespace(end=SimpleNamespace(end=end), needs_install=needs_install),
        "replica_progress": lambda: progress,
    }
    survey = ReplicaSurvey()
    module._count_replica_state(
        cast("RaftGroup", SimpleNamespace(**(values | changes))), live, survey
    )
    assert survey.replicas == 1
    return survey


@pytest.mark.parametrize(
    ("changes", "counted"),
    [
        ({}, "followed"),
        ({"leader": None}, "without_leader"),
        ({"live": frozenset({NodeId(1)})}, "without_leader"),
        ({"role": Role.CANDIDATE, "leader": None}, "without_leader"),
        ({"role": Role.LEADER, "leader": NodeId(1), "is_established_leader": True}, "led"),
        ({"role": Role.LEADER, "leader": NodeId(1)}, "without_leader"),
        ({"failed": ValueError()}, "failed"),
    ],
)
def test_a_replica_is_one_of_four(changes: dict[str, Any], counted: str) -> None:
    """Led, followed, without a leader that lives and may serve, or stopped."""
    assert getattr(look_at(**changes), counted) == 1


@pytest.mark.parametrize(
    ("changes", "counted", "lag"),
    [
        ({}, None, 0),
        ({"end": 90}, None, 10),
        ({"end": 150}, None, 0),
        ({"last_leader_commit": (5, 100 + LAG_OFFSETS_MAX)}, None, LAG_OFFSETS_MAX),
        ({"last_leader_commit": (5, 101 + LAG_OFFSETS_MAX)}, "behind", LAG_OFFSETS_MAX + 1),
        ({"last_leader_commit": None}, "unheard", 0),
        ({"last_leader_commit": (4, 100)}, "unheard", 0),
        ({"is_installing": True}, "installing", 0),
        ({"needs_install": True, "end": 0}, "installing", 100),
    ],
)
def test_a_follower_is_as_far_as_its_leader_told(
    changes: dict[str, Any], counted: str | None, lag: int
) -> None:
    """What it lacks of the commit that the leader of its own term told; more than the bound is
    behind, an older leader's word does not count."""
    survey = look_at(**changes)
    assert survey.followed == 1
    assert sum(survey.own_lag.values()) == lag
    for name in ("behind", "unheard", "installing"):
        assert getattr(survey, name) == (name == counted)


@pytest.mark.parametrize(
    ("progress", "live", "short", "lag"),
    [
        ((100, 100), LIVE, 0, 0),
        ((100, 90), LIVE, 0, 10),
        ((120, 100), LIVE, 0, 0),
        ((100, 0), LIVE, 1, 100),
        ((100, 100), LIVE - {NodeId(3)}, 1, 0),
    ],
)
def test_a_leader_knows_which_replicas_lack_something(
    progress: tuple[int, int], live: frozenset[NodeId], short: int, lag: int
) -> None:
    """A replica that is a little behind is no worry; one that is blank, or whose node is down, is."""
    matches = dict(zip((ReplicaId(2), ReplicaId(3)), progress, strict=True))
    survey = look_at(
        live,
        role=Role.LEADER,
        leader=NodeId(1),
        is_established_leader=True,
        progress=matches,
    )
    assert survey.under_replicated == short
    assert survey.lag_by_node == ({NodeId(3): lag} if lag else {})
    assert survey.lag_of_led == ({KEY: lag} if lag else {})


def test_a_replica_far_behind_is_a_worry() -> None:
    """More than a leadership may lack to move there."""
    far = LAG_OFFSETS_MAX + 200
    survey = look_at(
        role=Role.LEADER,
        leader=NodeId(1),
        is_established_leader=True,
        commit_end=far,
        progress={ReplicaId(2): far, ReplicaId(3): 100},
    )
    assert survey.under_replicated == 1


def test_only_the_worst_are_named() -> None:
    """Series by partition stay few, however many partitions lag."""
    lags = {(topic, number): topic * number for topic in range(20) for number in range(20)}
    named = most_lagging_partitions(lags)
    assert len(named) == LAGGING_PARTITIONS_SHOWN_MAX
    assert [lag for _, lag in named] == sorted(lags.values(), reverse=True)[
        :LAGGING_PARTITIONS_SHOWN_MAX
    ]
