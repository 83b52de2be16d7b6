"""The replicas that are left of a group without a majority, and which of them is the best."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from streamlog.client import ClientError, ConnectionLost, Recovery, RecoveryMember, RecoveryNode
from streamlog.client.operate import survivors
from streamlog.client.operate.survivors import SurvivingReplica, SurvivorComparison, find_survivors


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


def refused(message: str, **metadata: str) -> ClientError:
    return ClientError(message, reason="RECOVERY_REFUSED", metadata=metadata)


TAIL = SurvivingReplica(3, "n3:1", 5, 100)
"""A former leader with a long tail that was never committed."""
NEWER = SurvivingReplica(4, "n4:1", 6, 90)


def test_the_last_term_goes_before_the_end() -> None:
    """The best first; of equals the chosen one."""
    longer = SurvivingReplica(5, "n5:1", 6, 91)
    equal = SurvivingReplica(6, "n6:1", 5, 100)
    assert SurvivorComparison(TAIL, (NEWER, equal, longer)).replicas_best_first() == [
        longer,
        NEWER,
        TAIL,
        equal,
    ]
    assert SurvivorComparison(longer, (TAIL, NEWER, equal)).replicas_unsafe_to_discard() == []
    assert SurvivorComparison(TAIL, (equal,)).replicas_unsafe_to_discard() == []


@pytest.mark.parametrize(
    ("other", "words"),
    [
        (NEWER, "better than the one on node 3"),
        (replace(TAIL, node_id=4, end_offset=7, objection="a majority lives"), "a majority lives"),
        (replace(TAIL, node_id=4, end_term=0), "version"),
    ],
)
def test_what_can_not_be_said_to_be_worse_is_objected_to(
    other: SurvivingReplica, words: str
) -> None:
    """A better one, a node that hears of a majority, or one of an older version; unless it is passed
    over by name."""
    left = SurvivorComparison(TAIL, (other,))
    ((better, objection),) = left.replicas_unsafe_to_discard()
    assert better == other
    assert words in objection
    assert left.replicas_unsafe_to_discard({4}) == []


async def test_every_known_node_is_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also those that are no members as far as the chosen one knows. Nodes without a replica are
    not told of; members of no use are; those that do not answer may have anything."""
    monkeypatch.setattr(survivors, "ANSWER_TIMEOUT_S", 0.05)

    async def ask(address: str) -> Recovery:
        match address:
            case "n1:1":
                raise ConnectionLost("connection refused", retriable=True)
            case "n2:1":
                await asyncio.sleep(60)
            case "n4:1":
                return plan(4, 6, 90)
            case "n5:1":
                raise refused("node 5 has no replica of it")
            case "n6:1":
                raise refused("its log is damaged")
            case "n7:1":
                raise refused("a majority is alive", end_term="5", end_offset="70")
        return replace(plan(8, 9, 900), cluster_id="another")

    planned = plan(3, 5, 100, 1, 2, 4, 5, 6, 7, 8, lost=(1, 2, 6))
    found = await find_survivors(planned, "n3:1", ask)
    assert found.chosen == TAIL
    assert found.others == (NEWER, SurvivingReplica(7, "n7:1", 5, 70, "a majority is alive"))
    assert found.unusable_nodes == ((6, "its log is damaged"),)
    assert found.silent_node_ids == (1, 2, 8)
