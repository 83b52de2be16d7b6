"""Compares the surviving replicas of a partition before a forced recovery.

The best replica has the highest last term, and among those the highest end offset. This is Raft's
order of logs, so that replica has every committed entry that any survivor has. The end offset alone
would mislead, because a former leader may have a long uncommitted tail from an old term.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Final

from streamlog.client.errors import ClientError
from streamlog.client.operate.admin import Recovery, RecoveryNode

ANSWER_TIMEOUT_S: Final = 5.0
"""How long to wait for a node's dry run of a forced recovery.

The replica of a node that takes longer is left out of the comparison.
"""


@dataclass(frozen=True, slots=True)
class SurvivingReplica:
    """A replica that survived the loss of its majority, and is a candidate for a forced recovery."""

    node_id: int
    address: str
    end_term: int
    """The term of the replica's last log entry, or 0 if its node's version does not report it."""
    end_offset: int
    objection: str = ""
    """Why the replica's node would refuse the recovery (a majority seems to be alive), or ""."""
    end_slot: int = 0
    """The number of control entries after the last record in the replica's log that take no offset.

    It breaks a tie between replicas with the same last term and end offset.
    """

    @property
    def position(self) -> tuple[int, int]:
        """The last entry's term and the log's end offset. A higher pair means a more complete log.

        If two replicas have the same pair, `end_slot` decides.
        """
        return self.end_term, self.end_offset

    def __str__(self) -> str:
        return f"last term {self.end_term}, end {self.end_offset}"


def _log_completeness_key(survivor: SurvivingReplica) -> tuple[int, int, int]:
    return *survivor.position, survivor.end_slot


@dataclass(frozen=True, slots=True)
class SurvivorComparison:
    """The replica chosen for a forced recovery, together with the other nodes' replicas to compare."""

    chosen: SurvivingReplica
    others: tuple[SurvivingReplica, ...] = ()
    unusable_nodes: tuple[tuple[int, str], ...] = ()
    """A (node id, reason) pair for each member of the Raft group whose log cannot be recovered from."""
    silent_node_ids: tuple[int, ...] = ()
    """The ids of the nodes that did not answer, any of which may have a more complete replica."""

    def replicas_best_first(self) -> list[SurvivingReplica]:
        """Return the surviving replicas, most complete log first. The chosen replica wins a tie."""
        return sorted((self.chosen, *self.others), key=_log_completeness_key, reverse=True)

    def reason_not_to_discard(self, other: SurvivingReplica) -> str:
        """Return why it may be unsafe to recover from the chosen replica and discard `other`, or ""."""
        if other.objection:
            return f"its node objects: {other.objection}"
        if not other.end_term and other.end_offset:
            return "its node's version does not report its last term"
        if _log_completeness_key(other) > _log_completeness_key(self.chosen):
            return f"better than the one on node {self.chosen.node_id}"
        return ""

    def replicas_unsafe_to_discard(
        self, passed_over: Collection[int] = ()
    ) -> list[tuple[SurvivingReplica, str]]:
        """Return the replicas that it may be unsafe to discard for the chosen one, each with the reason.

        The most complete log comes first. The nodes whose ids are in `passed_over` are left out.
        """
        return [
            (replica, objection)
            for replica in self.replicas_best_first()
            if replica.node_id not in passed_over
            and (objection := self.reason_not_to_discard(replica))
        ]


async def find_survivors(
    planned: Recovery, address: str, ask: Callable[[str], Awaitable[Recovery]]
) -> SurvivorComparison:
    """Before a forced recovery, ask all other nodes whether they have a replica, and how complete it is.

    Args:
        planned: The result of a dry run of the recovery on the chosen node.
        address: The address of the chosen node, as "host:port".
        ask: A function that makes a dry run at an address. It raises ClientError.
    """
    chosen_replica = SurvivingReplica(
        planned.survivor.node_id,
        address,
        planned.end_term,
        planned.end_offset,
        "",
        planned.end_slot,
    )
    other_replicas: list[SurvivingReplica] = []
    unusable_nodes: list[tuple[int, str]] = []
    unresponsive_node_ids: list[int] = []
    member_node_ids = {member.node_id for member in planned.left_behind}
    query_results = await asyncio.gather(
        *(_query_survivor(planned, node, ask) for node in planned.other_nodes)
    )
    for node, query_result in zip(planned.other_nodes, query_results, strict=True):
        if query_result is None:
            unresponsive_node_ids.append(node.node_id)
        elif isinstance(query_result, str):
            # Report members only. Other nodes are not expected to have a replica.
            unusable_nodes += (
                [(node.node_id, query_result)] if node.node_id in member_node_ids else []
            )
        else:
            other_replicas.append(query_result)
    return SurvivorComparison(
        chosen_replica, tuple(other_replicas), tuple(unusable_nodes), tuple(unresponsive_node_ids)
    )


async def _query_survivor(
    planned_recovery: Recovery, node: RecoveryNode, dry_run_at: Callable[[str], Awaitable[Recovery]]
) -> SurvivingReplica | str | None:
    """Make a dry run of a forced recovery on one node, and return that node's replica.

    Return a text with the reason if the node has no usable replica, or None if it does not answer.
    """
    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            recovery = await dry_run_at(node.address)
    except TimeoutError:
        return None
    except ClientError as error:
        if error.reason != "RECOVERY_REFUSED":
            return None
        try:
            end_term, end_offset = (
                int(error.metadata[name]) for name in ("end_term", "end_offset")
            )
            end_slot = int(error.metadata.get("end_slot", 0))
        except (KeyError, ValueError):
            return error.message
        return SurvivingReplica(
            node.node_id, node.address, end_term, end_offset, error.message, end_slot
        )
    if (recovery.cluster_id, recovery.group_id) != (
        planned_recovery.cluster_id,
        planned_recovery.group_id,
    ):
        return None  # another cluster's node has the address now
    return SurvivingReplica(
        node.node_id, node.address, recovery.end_term, recovery.end_offset, "", recovery.end_slot
    )
