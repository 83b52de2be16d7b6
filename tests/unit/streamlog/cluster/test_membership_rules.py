"""Every case in which a node may not go on, or waits, is told apart from the others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from typing import Any

import pytest

from replication.errors import StorageFailed
from replication.group import MembershipClaim
from replication.types import DirectoryId, Membership, NodeId, Replica, ReplicaId
from streamlog.cluster import membership_rules as rules
from streamlog.cluster.membership_rules import DescribeNodeAnswer, format_controllers
from streamlog.cluster.metadata.state import BootstrapRecord, Node
from streamlog.model.cluster_version import NEWEST_VERSION
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.node import NodeConfig


def record_of(cluster_id: int, *node_ids: int) -> BootstrapRecord:
    """Node n has directory 100 + n."""
    return BootstrapRecord(
        cluster_id,
        Membership(tuple(Replica(ReplicaId(n), NodeId(n), DirectoryId(100 + n)) for n in node_ids)),
    )


OURS, THEIRS = record_of(0xA, 1), record_of(0xB, 1)


@dataclass(frozen=True)
class Directory:
    """Of a node; it belongs to OURS unless told otherwise."""

    node_id: NodeId
    directory_id: DirectoryId
    cluster_id: int = OURS.cluster_id


def directory(node_id: int, cluster_id: int = OURS.cluster_id) -> Directory:
    return Directory(NodeId(node_id), DirectoryId(100 + node_id), cluster_id)


def config_of(node_id: int, controllers: Sequence[int], **changes: Any) -> NodeConfig:
    listed = tuple((n, f"n{n}:1") for n in controllers)
    return NodeConfig(
        node_id=node_id, bind=f"n{node_id}:1", insecure=True, controllers=listed, **changes
    )


def answer_of(
    node_id: int, record: BootstrapRecord | None = None, *, boot_id: int = 7, **more: Any
) -> DescribeNodeAnswer:
    number = NodeId(node_id)
    return DescribeNodeAnswer(
        f"n{number}:1", number, DirectoryId(100 + number), boot_id, record, **more
    )


def refusal(rule: Callable[..., object], *values: Any, **named: Any) -> StreamlogError:
    with pytest.raises(StreamlogError) as caught:
        rule(*values, **named)
    return caught.value


# A member starts.


@pytest.mark.parametrize(
    ("cluster_id", "recorded", "refused"),
    [
        (0, None, ""),
        (0, OURS, ""),
        (0xA, OURS, ""),
        (0xA, None, "is missing"),
        (0xA, THEIRS, "is of cluster"),
    ],
)
def test_a_member_needs_its_own_state(
    cluster_id: int, recorded: BootstrapRecord | None, refused: str
) -> None:
    """A blank directory needs none; one that is about to join may have it already."""
    with pytest.raises(StorageFailed, match=refused) if refused else nullcontext():
        rules.check_local_state(directory(1, cluster_id), recorded)


@pytest.mark.parametrize(
    ("answers", "refused"),
    [
        ([], False),
        ([answer_of(2, OURS)], False),
        ([answer_of(2, OURS, heard_boot_id=5)], False),
        ([answer_of(2, OURS, heard_boot_id=6)], True),
        ([answer_of(1, OURS, boot_id=5)], False),
        ([answer_of(1, OURS, boot_id=6)], True),
        ([replace(answer_of(1, boot_id=6), directory_id=DirectoryId(9))], False),
    ],
    ids=["silent", "unheard", "itself", "heard", "own answer", "a copy", "another's id"],
)
def test_a_second_process_of_an_identity_is_refused(
    answers: list[DescribeNodeAnswer], refused: bool
) -> None:
    """Others hear it, or it answers itself."""
    told = rules.duplicate_identity_error(directory(1), 5, answers)
    assert (told is not None) == refused
    if told is not None:
        assert told.reason is Reason.IDENTITY_IN_USE
        assert answers[0].address in told.message


def test_answers_of_another_cluster_mean_another_node() -> None:
    """Unless one of the two is blank."""
    assert rules.may_describe_this_node(directory(1), answer_of(2, OURS))
    assert rules.may_describe_this_node(directory(1), answer_of(2))
    assert rules.may_describe_this_node(directory(1, 0), answer_of(2, OURS))
    assert not rules.may_describe_this_node(directory(1), answer_of(2, THEIRS))


@pytest.mark.parametrize(
    ("node_id", "listed", "remembered", "answers"),
    [
        (2, [1], [1, 2, 3], {1: THEIRS}),
        (2, [1], [2, 3, 4], {1: THEIRS}),
        (4, [1], [1, 2, 3], {1: THEIRS}),
        (2, [1, 2, 3], [1, 2, 3], {1: THEIRS}),
        (2, [1, 2, 3], [1, 2, 3], {1: THEIRS, 3: OURS}),
    ],
    ids=["a-voter", "an-initial-member-was-replaced", "no-voter", "alone", "with-another"],
)
def test_a_new_cluster_keeps_no_member_from_starting(
    node_id: int, listed: list[int], remembered: list[int], answers: dict[int, BootstrapRecord]
) -> None:
    """An initial member lost its disk, and is a cluster of its own: it is one of the three that are
    remembered, though it may be all that is listed."""
    rules.check_controllers_in_own_cluster(
        config_of(node_id, listed),
        OURS,
        [NodeId(n) for n in remembered],
        [answer_of(n, record) for n, record in answers.items()],
    )


@pytest.mark.parametrize(
    ("node_id", "listed", "remembered", "answers"),
    [
        (2, [1], [1], {1: THEIRS}),
        (2, [1], [], {1: THEIRS}),
        (9, [1, 2, 3], [9], {1: THEIRS, 2: THEIRS}),
        (3, [1, 2, 3], [1, 2, 3], {1: THEIRS, 2: THEIRS}),
        (2, [4, 5, 6], [1, 2, 3], {4: THEIRS, 5: THEIRS}),
    ],
    ids=["its-only-one", "nothing-remembered", "the-wrong-list", "a-majority", "all-others"],
)
def test_the_wrong_cluster_is_refused(
    node_id: int, listed: list[int], remembered: list[int], answers: dict[int, BootstrapRecord]
) -> None:
    """More of those listed are of another cluster than a minority of the remembered ones could."""
    error = refusal(
        rules.check_controllers_in_own_cluster,
        config_of(node_id, listed),
        OURS,
        [NodeId(n) for n in remembered],
        [answer_of(n, record) for n, record in answers.items()],
    )
    assert error.reason is Reason.CLUSTER_MISMATCH
    assert f"{0xA:032x}" in error.message
    assert f"{0xB:032x}" in error.message


# A blank node starts.


def test_a_blank_node_bootstraps_no_second_cluster_by_accident() -> None:
    """Alone it needs the flag; and the list must have it where it is."""
    rules.check_blank_node_config(config_of(1, [1], bootstrap=True))
    rules.check_blank_node_config(config_of(4, [1]))
    rules.check_blank_node_config(config_of(1, [1, 2, 3]))
    alone = refusal(rules.check_blank_node_config, config_of(1, [1]))
    assert (alone.reason, alone.metadata["key"]) == (Reason.INVALID_CONFIG, "new.cluster")
    moved = config_of(1, [1, 2, 3], bootstrap=True, advertised="elsewhere:1")
    other = refusal(rules.check_blank_node_config, moved)
    assert (other.reason, other.metadata["key"]) == (Reason.INVALID_CONFIG, "controllers")


def test_controllers_answer_with_one_cluster_or_are_refused() -> None:
    """Blank ones do not count."""
    assert rules.agreed_bootstrap_record([]) is None
    assert rules.agreed_bootstrap_record([answer_of(1), answer_of(2)]) is None
    assert (
        rules.agreed_bootstrap_record([answer_of(1), answer_of(2, OURS), answer_of(3, OURS)])
        == OURS
    )
    error = refusal(rules.agreed_bootstrap_record, [answer_of(2, OURS), answer_of(3, THEIRS)])
    assert error.reason is Reason.CLUSTER_MISMATCH
    assert "name the controllers of one cluster" in error.message


def test_an_initial_member_is_known_by_its_directory() -> None:
    """Another disk under its id is refused; who is no initial member registers."""
    record = record_of(0xA, 1, 2)
    assert rules.find_own_bootstrap_replica(record, directory(2, 0)) == record.membership.voters[1]
    assert rules.find_own_bootstrap_replica(record, directory(3, 0)) is None
    error = refusal(
        rules.find_own_bootstrap_replica, record, Directory(NodeId(2), DirectoryId(9), 0)
    )
    assert error.reason is Reason.NODE_ID_TAKEN


def test_the_first_of_the_controllers_bootstraps_when_all_are_blank_and_agree() -> None:
    """It needs the flag; nobody else does it, nor before the last has come."""
    first = config_of(1, [1, 2, 3], bootstrap=True)
    listed = format_controllers(first)
    others = [answer_of(n, controllers=listed) for n in (2, 3)]
    assert rules.may_bootstrap(first, others)
    assert rules.may_bootstrap(config_of(1, [1], bootstrap=True), [])
    assert not rules.may_bootstrap(config_of(1, [1, 2, 3]), others)
    assert not rules.may_bootstrap(config_of(2, [1, 2, 3], bootstrap=True), others)
    assert not rules.may_bootstrap(first, others[:1])
    disagreeing = replace(others[1], controllers="3@n3:1")
    assert not rules.may_bootstrap(first, [others[0], disagreeing])
    assert rules.answers_with_other_controllers(first, [others[0], disagreeing]) == [disagreeing]
    assert rules.new_bootstrap_record(0xA, first, directory(1, 0), others) == replace(
        record_of(0xA, 1, 2, 3), cluster_version=NEWEST_VERSION
    )


# A node registers.


def test_a_node_registers_in_its_own_cluster_only() -> None:
    """And while no other process is heard under its identity."""
    rules.check_caller_cluster(0, 0xA)
    rules.check_caller_cluster(0xA, 0xA)
    assert refusal(rules.check_caller_cluster, 0xB, 0xA).reason is Reason.CLUSTER_MISMATCH
    rules.check_no_other_process(NodeId(1), 5, 0)
    rules.check_no_other_process(NodeId(1), 5, 5)
    duplicate = refusal(rules.check_no_other_process, NodeId(1), 5, 6)
    assert duplicate.reason is Reason.IDENTITY_IN_USE


# A member runs.


def test_a_later_start_of_a_directory_ends_the_earlier_one() -> None:
    """While nothing or this start is registered it goes on."""
    node = Node(NodeId(1), "elsewhere:1", "", DirectoryId(101), 6, 0, ReplicaId(1), True)
    assert rules.superseded_process_error(directory(1), 5, None) is None
    assert rules.superseded_process_error(directory(1), 6, node) is None
    error = rules.superseded_process_error(directory(1), 5, node)
    assert error is not None
    assert error.reason is Reason.IDENTITY_IN_USE


@pytest.mark.parametrize(
    ("answer", "alone", "reason"),
    [
        (answer_of(2), True, None),
        (answer_of(2, OURS), True, None),
        (answer_of(2, THEIRS), False, None),
        (answer_of(2, THEIRS, asker_removed=True), False, None),
        (answer_of(2, THEIRS), True, Reason.CLUSTER_MISMATCH),
        (answer_of(2, OURS, asker_removed=True), False, Reason.NODE_ID_TAKEN),
        (answer_of(2, OURS, asker_removed=True), True, Reason.NODE_ID_TAKEN),
    ],
)
def test_what_others_answer_ends_a_member(
    answer: DescribeNodeAnswer, alone: bool, reason: Reason | None
) -> None:
    """It was removed from its cluster, or is all of it while its controllers are of another."""
    with pytest.raises(StreamlogError) if reason else nullcontext() as caught:
        rules.check_may_keep_running(NodeId(1), 0xA, answer, alone=alone)
    if caught is not None:
        assert caught.value.reason is reason
        formed_apart = "formed apart" in caught.value.message
        assert formed_apart == (reason is Reason.CLUSTER_MISMATCH)


@pytest.mark.parametrize(
    ("cluster_id", "reason"), [(0, Reason.NODE_ID_TAKEN), (0xA, Reason.CLUSTER_MISMATCH)]
)
def test_a_claim_of_another_cluster_names_both_sides(cluster_id: int, reason: Reason) -> None:
    """Whether the directory is blank, or belongs to a cluster of its own."""
    error = rules.membership_claim_error(MembershipClaim(NodeId(2), 0xBAD), NodeId(1), cluster_id)
    assert error.reason is reason
    assert f"node 1 is a member of cluster {0xBAD:032x}, according to node 2" in error.message
    assert ("is blank" in error.message) == (cluster_id == 0)
