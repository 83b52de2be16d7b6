"""What `cluster status` says of damage and of certificates."""

from __future__ import annotations

import json
import time
from typing import cast

import pytest
import typer

from streamlog.cli.operators import status as commands
from streamlog.cli.output import OutputFormat
from streamlog.client import (
    Admin,
    ClusterDescription,
    ConnectionLost,
    DamagedRange,
    NodeDamage,
    NodeDescription,
    NodeProblem,
    NodeReplicas,
    ReplicaDescription,
    TopicListing,
)
from streamlog.model.node_security import NodeSecurity

RANGES = (
    DamagedRange(2, "", 0, 0, 70, of_snapshot=True),
    DamagedRange(2, "rides", 0, 10, 20, of_snapshot=False),
    DamagedRange(2, "rides", 0, 30, 40, of_snapshot=False),
    DamagedRange(2, "rides", 4, 10, 20, of_snapshot=False),
)


class Nodes:
    """Two live nodes and one that is down, as an Admin tells of them."""

    def __init__(self, **answers: NodeDamage | None) -> None:
        self.answers = {
            "n1": NodeDamage(1, 0, ()),
            "n2": NodeDamage(2, len(RANGES), RANGES),
            "n3": NodeDamage(3, 0, ()),
            **answers,
        }
        self.live = [True, True, True]

    async def describe_cluster(self) -> ClusterDescription:
        nodes = [
            NodeDescription(n, f"n{n}", "", live, controller=True)
            for n, live in enumerate(self.live, start=1)
        ]
        return ClusterDescription("c", tuple(nodes), 1, 2, 19, 0)

    async def list_moves(self, *, progress: bool) -> list[object]:
        assert not progress
        return []

    async def list_topics(self) -> list[TopicListing]:
        return [TopicListing("rides", 1, 2, 3)]

    async def describe_node(self, address: str) -> NodeReplicas:
        """One partition has a replica less than it shall."""
        node = int(address[1:])
        replicas = tuple(
            ReplicaDescription(node, "rides", number, "follower", 5, 25, 25, 1_024, 1)
            for number in range(1 if node == 3 else 2)
        )
        return NodeReplicas(node, 1 << 40, replicas)

    async def describe_damage(self, address: str) -> NodeDamage:
        answer = self.answers[address]
        if answer is None:
            raise ConnectionLost(f"{address} does not answer")
        return answer


async def status(
    nodes: Nodes, output: OutputFormat, capsys: pytest.CaptureFixture[str]
) -> tuple[int, str]:
    """Exit code, and what is printed."""
    code = 0
    try:
        await commands.show_cluster_status(cast("Admin", nodes), output)
    except typer.Exit as end:
        code = end.exit_code
    return code, capsys.readouterr().out


async def test_damage_that_is_not_repaired_is_shown_and_is_not_all_well(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """By node and partition for people, by range for programs."""
    code, text = await status(Nodes(), OutputFormat.TABLE, capsys)
    assert code == 1
    assert (
        "2 topics, 19 partitions, 0 without a leader\n"
        "up to 40 records, 5.00 KiB on disk, 1 partition under-replicated\n"
        "node 2 has 4 damaged ranges awaiting repair in the metadata, rides/0, rides/4\n"
    ) in text
    assert text.endswith("what to do: streamlog doctor\n")
    code, text = await status(Nodes(), OutputFormat.JSON, capsys)
    assert code == 1
    told = json.loads(text)
    assert [node["damaged_ranges"] for node in told["nodes"]] == [0, 4, 0]
    assert told["damage"][:2] == [
        {
            "node": 2,
            "topic": None,
            "partition": None,
            "start": 0,
            "end": 70,
            "of_snapshot": True,
        },
        {
            "node": 2,
            "topic": "rides",
            "partition": 0,
            "start": 10,
            "end": 20,
            "of_snapshot": False,
        },
    ]
    assert len(told["damage"]) == 4
    sums = ("records_at_most", "size_bytes", "under_replicated_partitions")
    assert [told[each] for each in sums] == [40, 5_120, 1]


async def test_without_damage_all_is_well(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Nothing is said of it."""
    sound = Nodes(n2=NodeDamage(2, 0, ()))
    code, text = await status(sound, OutputFormat.TABLE, capsys)
    assert code == 0
    assert "damaged" not in text
    code, text = await status(sound, OutputFormat.JSON, capsys)
    assert (code, json.loads(text)["damage"]) == (0, [])


async def test_what_else_is_wrong_with_a_node_is_shown(capsys):
    """By its name for programs, and with what to do for people."""
    full = NodeProblem(2, "disk_full", "the disk is full: make room")
    ailing = Nodes(n2=NodeDamage(2, 0, (), (full,)))
    code, text = await status(ailing, OutputFormat.TABLE, capsys)
    assert code == 1
    assert "under-replicated\nnode 2: the disk is full: make room\n" in text
    code, text = await status(ailing, OutputFormat.JSON, capsys)
    assert code == 1
    assert json.loads(text)["problems"] == [
        {"node": 2, "problem": "disk_full", "detail": "the disk is full: make room"}
    ]


async def test_a_live_node_that_does_not_answer_may_have_some(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """It is not told as sound. One that is down is not asked, and is told as down already."""
    silent = Nodes(n2=None)
    code, text = await status(silent, OutputFormat.TABLE, capsys)
    assert code == 1
    assert "node 2 does not answer, so its health is unknown\n" in text
    code, text = await status(silent, OutputFormat.JSON, capsys)
    assert code == 1
    assert [node["damaged_ranges"] for node in json.loads(text)["nodes"]] == [0, None, 0]
    silent.live[1] = False
    code, text = await status(silent, OutputFormat.TABLE, capsys)
    assert code == 1
    assert "node 2 (n2) is down" in text
    assert "does not answer" not in text


async def test_a_certificate_that_is_due_is_warned_of_and_all_is_well(capsys):
    expiry_ms = int(time.time() + 3 * 86_400) * 1_000
    due = NodeSecurity("required", "required", {"clients": "grpc-tls"}, expiry_ms, renewal_due=True)
    nodes = Nodes(n2=NodeDamage(2, 0, (), security=due))
    await commands.show_cluster_status(cast("Admin", nodes), OutputFormat.TABLE)
    text, errors = capsys.readouterr()
    assert "2     required  clients=grpc-tls  required" in text
    assert errors.startswith("warning: a certificate of node 2 expires in 3.0 d: streamlog certs")
