"""The table of checks, on facts that are costly to bring about."""

import re
import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from streamlog.client import (
    ClusterDescription,
    ConfigValue,
    DamagedRange,
    GroupFinding,
    NodeCondition,
    NodeDamage,
    NodeDescription,
    NodeProblem,
    NodeReplicas,
    ReplicaCleaning,
    ReplicaDescription,
    TopicDescription,
    TopicListing,
    TopicPartition,
)
from streamlog.cluster.problems import Problem
from streamlog.model.node_security import NodeSecurity
from streamlog.tools.doctor import Severity
from streamlog.tools.doctor.checks import CHECKS, run_checks
from streamlog.tools.doctor.facts import ClusterFacts
from tests.support.command_trees import command_tree
from tests.support.fakes.described_group import COMMITTED_AT_MS, described, member, partition

NOW_MS = COMMITTED_AT_MS + 3_600_000
NODE = NodeDescription(1, "n1:1", "", live=True, controller=True)
CLUSTER = ClusterDescription("c", (NODE,), 1, 0, 0, 0)
WELL = ClusterFacts(NOW_MS, CLUSTER, health={1: NodeDamage(1, 0, ())})
ROOMY = 1 << 40


def found(**changes):
    """Each command parses."""
    findings = run_checks(replace(WELL, **changes))
    for each in filter(lambda finding: finding.command, findings):
        _, *words = shlex.split(each.command)
        command = command_tree(words[0])
        while hasattr(command, "commands"):
            command = command.commands[words.pop(0)]
        command.make_context("streamlog", words)
    return findings


def test_the_manual_lists_every_check_in_its_order():
    page = (Path(__file__).parents[5] / "docs/reference/doctor.md").read_text()
    rows = re.findall(r"^\| `(\w+)` \| (critical|warning|notice) \|", page, re.MULTILINE)
    assert rows == [(check.name, check.severity) for check in CHECKS]


def test_the_worst_come_first():
    order = [list(Severity).index(check.severity) for check in CHECKS]
    assert order == sorted(order)


def test_ten_thousand_partitions_without_a_leader_are_one_short_finding():
    cluster = replace(CLUSTER, leaderless_partition_count=10_000)
    (finding,) = found(cluster=cluster, topics=[TopicListing("t", 1, 10_000, 3)])
    assert finding.problem == "10000 partitions without a leader: t/0, t/1, t/2, t/3, t/4, ..."


def test_of_five_hundred_groups_the_worst_are_named():
    groups = [replace(described(partition("t", 0, lag=(1, n))), name=f"g {n}") for n in range(500)]
    *named, rest = found(groups=groups)
    assert [shlex.split(each.command)[-1] for each in named] == [f"g {499 - n}" for n in range(5)]
    assert rest.problem == "and 495 more of this kind"


@pytest.mark.parametrize("name", [*Problem, "of_a_later_release"])
def test_each_problem_of_a_node_is_one_finding(name):
    (finding,) = found(health={1: NodeDamage(1, 0, (), (NodeProblem(1, name, "it hurts"),))})
    own = {"disk_full": "disk_full", "clock_wrong": "clock_wrong", "clocks_disagree": "clock_wrong"}
    assert (finding.check, finding.problem) == (own.get(name, "node_problem"), "node 1: it hurts")


def test_more_damage_than_a_node_names_is_counted():
    ranges = tuple(DamagedRange(1, "t", n, 0, 9, of_snapshot=False) for n in range(6))
    (finding,) = found(health={1: NodeDamage(1, 2_000, ranges)})
    assert finding.problem.endswith("ranges awaiting repair in t/0, t/1, t/2, t/3, t/4, ...")
    assert "2000" in finding.problem


def compacted(free_bytes=ROOMY):
    """The offsets below 9,000 take 1,000 bytes, and the remaining 1,000 offsets take 9,000."""
    cleaning = ReplicaCleaning(True, 9_000, 1_000, 9_000)
    replica = ReplicaDescription(1, "t", 0, "leader", 0, 10_000, 10_000, 10_000, 2)
    return {1: NodeReplicas(1, free_bytes, (replace(replica, cleaning=cleaning),))}


def test_the_advice_for_a_full_disk_spares_compacted_topics():
    warning = "Do not trim a compacted topic (t)"
    full = {1: NodeDamage(1, 0, (), (NodeProblem(1, "disk_full", "it is full"),))}
    assert warning in found(stored=compacted(free_bytes=1))[0].remedy
    assert warning in found(stored=compacted(), health=full)[0].remedy
    assert "compacted" not in found(health=full)[0].remedy


def test_the_lag_in_a_compacted_topic_is_sized_by_where_it_lies():
    group = described(partition("t", 0, offset=9_000, end=10_000, lag=(1_000, 1)))

    def problems(policy):
        settings = {"cleanup.policy": policy, "retention.bytes": "12000"}
        config = tuple(ConfigValue(*each, True, "") for each in settings.items())
        topics = {"t": TopicDescription("t", 1, (), config)}
        findings = found(groups=[group], described=topics, stored=compacted())
        return [each.problem for each in findings if each.check == "group_near_retention"]

    (near,) = problems("compact,delete")
    assert "is about 8.79 KiB behind" in near
    assert problems("compact") == []


def test_a_damaged_history_with_other_replicas_is_replaced_by_a_copy():
    health = {1: NodeDamage(1, 1, (DamagedRange(1, "t", 0, 0, 9_000, of_snapshot=True),))}
    damage = found(health=health, stored=compacted(), topics=[TopicListing("t", 1, 1, 3)])[0]
    assert "of t/0 below offset 9000. The node replaces such a replica" in damage.remedy
    assert "No other replica" not in damage.remedy


def test_a_lost_replica():
    lost = ReplicaDescription(1, "t", 0, "follower", 0, 9, 9, 100, 1, lost=True)
    (finding,) = found(stored={1: NodeReplicas(1, ROOMY, (lost,))})
    assert (finding.check, finding.problem) == ("replicas_lost", "node 1 has 1 lost replica: t/0")


def test_an_expired_certificate():
    security = NodeSecurity("required", "required", {"clients": "grpc-tls"}, COMMITTED_AT_MS, True)
    (finding,) = found(health={1: NodeDamage(1, 0, (), security=security)})
    assert finding.check == "certificate_expired"
    assert finding.problem == "a certificate of node 1 expired 1.0 h ago"


def test_a_drained_node():
    drained = replace(NODE, condition=NodeCondition.DRAINING)
    (finding,) = found(cluster=replace(CLUSTER, nodes=(drained,)))
    assert finding.command == "streamlog node undrain 1"


def test_a_group_that_has_just_come_back_is_not_stuck():
    owner = member("m", TopicPartition("t", 0))
    group = described(partition("t", 0, lag=(5, 3_000), member="m"), members=(owner,))
    assert [each.check for each in found(groups=[group])] == ["group_stuck"]
    assert not found(
        groups=[replace(group, members=(replace(owner, joined_at_ms=NOW_MS - 5_000),))]
    )


def test_a_member_that_hangs_before_its_first_commit():
    group = described(
        partition("t", 0, offset=None, member="m"),
        members=(member("m", TopicPartition("t", 0)),),
        findings=(GroupFinding("no_progress", 300_000, "m", None, "has handled nothing"),),
    )
    (finding,) = found(groups=[group])
    assert finding.problem == "group billing: member m has handled nothing"
