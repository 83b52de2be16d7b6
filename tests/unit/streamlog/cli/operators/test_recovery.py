"""Forcing a group on: the replicas that are left are compared, and a worse one is refused."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from types import TracebackType
from typing import Any, Self

import pytest
from typer.testing import CliRunner, Result

from streamlog.cli import remote
from streamlog.cli.main import build
from streamlog.cli.operators import recovery
from streamlog.client import Recovery, RecoveryMember, RecoveryNode
from streamlog.client.operate.survivors import SurvivingReplica, SurvivorComparison
from streamlog.model.command_failure import CommandFailed


def plan(
    node_id: int, end_term: int, end: int, *others: int, lost: tuple[int, ...] = ()
) -> Recovery:
    """What node `node_id` would go on with; `lost` are members, `others` nodes that it knows."""
    return Recovery(
        7,
        9,
        0,
        end,
        0,
        0,
        RecoveryMember(node_id, node_id, live=True),
        tuple(RecoveryMember(each, each, live=False) for each in lost),
        forced=False,
        cluster_id="c",
        end_term=end_term,
        other_nodes=tuple(RecoveryNode(each, f"n{each}:1") for each in others),
    )


def test_a_worse_replica_is_refused() -> None:
    """With both positions, and the ways out; unless the better one is passed over by name."""
    worse = SurvivorComparison(
        SurvivingReplica(3, "n3:1", 5, 100),
        (SurvivingReplica(4, "n4:1", 6, 90), SurvivingReplica(5, "n5:1", 6, 80)),
    )
    with pytest.raises(CommandFailed) as caught:
        recovery._refuse_if_better_replica(worse, ())
    for words in (
        "node 3 has last term 5, end 100",
        "node 4 has last term 6, end 90",
        "node 5 has last term 6, end 80",
        "--node n4:1",
        "--pass-over 4 --pass-over 5",
    ):
        assert words in caught.value.message
    with pytest.raises(CommandFailed, match=r"add --pass-over 5$"):
        recovery._refuse_if_better_replica(worse, {4})
    recovery._refuse_if_better_replica(worse, {4, 5})


def test_all_that_is_known_of_the_others_is_told() -> None:
    """The best first, then replicas of no use, and nodes that did not answer."""
    left = SurvivorComparison(
        SurvivingReplica(3, "n3:1", 5, 100),
        (
            SurvivingReplica(4, "n4:1", 6, 90),
            SurvivingReplica(7, "n7:1", 5, 70, "a majority is alive"),
        ),
        ((6, "its log is damaged"),),
        (1, 2, 8),
    )
    assert recovery._recovery_summary_lines("t/0", plan(3, 5, 100), left)[-6:] == [
        "replicas that are left, best first:",
        "  node 4: last term 6, end 90 (better than the one on node 3)",
        "  node 3: last term 5, end 100 (chosen)",
        "  node 7: last term 5, end 70 (its node objects: a majority is alive)",
        "of no use: the replica on node 6: its log is damaged",
        "not compared, because they did not answer: nodes 1, 2, 8",
    ]


@dataclass
class FakeAdmin:
    """Nodes with these replicas; notes who was forced on."""

    plans: Mapping[str, Recovery]
    """By address."""
    forced: list[str] = field(default_factory=list)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        pass

    async def force_recover(
        self, address: str, topic: str, partition: int, *, accept_data_loss: str, dry_run: bool
    ) -> Recovery:
        assert (topic, partition) == ("t", 0)
        return await self.force_recover_cluster(
            address, accept_data_loss=accept_data_loss, dry_run=dry_run
        )

    async def force_recover_cluster(
        self, address: str, *, accept_data_loss: str, dry_run: bool
    ) -> Recovery:
        if dry_run:
            return self.plans[address]
        assert accept_data_loss
        self.forced.append(address)
        return replace(self.plans[address], forced=True)


@pytest.fixture
def admin(monkeypatch: pytest.MonkeyPatch) -> FakeAdmin:
    """Node 3 with a long tail of an old term, node 4 with a newer log."""
    made = FakeAdmin({"n3:1": plan(3, 5, 100, 4), "n4:1": plan(4, 6, 90, 3)})

    async def reach(_: Any) -> None:
        pass

    monkeypatch.setattr(recovery, "new_admin_client", lambda _: made)
    monkeypatch.setattr(remote, "_check_reachable", reach)
    return made


def invoke(*arguments: str) -> Result:
    return CliRunner().invoke(build(), arguments)


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        ("partition", "force-recover", "t", "0", "--confirm", "t/0"),
        ("cluster", "force-recover", "--confirm", "c"),
    ],
)
def test_the_commands_refuse_a_worse_replica(admin: FakeAdmin, command: tuple[str, ...]) -> None:
    """With both consents: they are to the loss of what nobody has any more. The better one, or the
    worse one when the better one is named, goes on."""
    failed = invoke(*command, "--yes", "--node", "n3:1")
    assert isinstance(failed.exception, CommandFailed)
    assert "node 4 has last term 6, end 90" in failed.exception.message
    assert admin.forced == []
    assert invoke(*command, "--yes", "--node", "n4:1").exit_code == 0
    assert admin.forced == ["n4:1"]
    passed = invoke(*command, "--yes", "--node", "n3:1", "--pass-over", "4")
    assert (passed.exit_code, admin.forced) == (0, ["n4:1", "n3:1"])


@pytest.mark.long
def test_a_dry_run_lists_the_best_first(admin: FakeAdmin) -> None:
    """Whichever node was asked, and without a refusal."""
    told = invoke("partition", "force-recover", "t", "0", "--node", "n3:1", "--dry-run")
    assert told.exit_code == 0
    assert "kept: offsets 0 to 100 (exclusive), last term 5" in told.stdout
    assert told.stdout.index("node 4: last term 6") < told.stdout.index("node 3: last term 5")
    shown = json.loads(
        invoke(
            "partition", "force-recover", "t", "0", "--node", "n3:1", "--dry-run", "-o", "json"
        ).stdout
    )
    assert (shown["end_term"], shown["silent"]) == (5, [])
    assert [(row["node"], row["end_term"], row["end"]) for row in shown["replicas"]] == [
        (4, 6, 90),
        (3, 5, 100),
    ]
    assert admin.forced == []
