"""This module checks that replicated state machines are equal at equal offsets.

It also checks that no partition has two owners in a consumer group. The checks run on the applied
state of the metadata and of the coordinators, after every turn in which their Raft group changed.
The first state that is seen at an offset is the reference for all other replicas.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from typing import Final, TypeAlias

from consumer_groups.coordinator.state import CoordinatorState, Group
from consumer_groups.types import Epoch, MemberId, TopicPartition
from replication.types import GroupId, Position
from streamlog.cluster.metadata.state import MetadataState
from streamlog.messaging.catalog.state import CatalogState as Catalog
from streamlog.queues.core.state import QueueStates as QueuesState
from streamlog.transactions.state import TransactionTable as TransactionsState

STATES_KEPT: Final = 64
"""The number of recent states that are kept per state machine. Replicas are at most that far apart.
"""

State: TypeAlias = MetadataState | CoordinatorState | QueuesState | TransactionsState | Catalog
Applied: TypeAlias = tuple[Position, State]
"""An offset, and the state after all entries below it."""


class StateMachines:
    """This class keeps recent states of each state machine, and compares replicas with them."""

    def __init__(self) -> None:
        self.compared = 0
        """The number of states that were compared with another replica's."""
        self._seen: dict[GroupId, OrderedDict[Position, State]] = {}

    def wrong(self, group_id: GroupId, applied: Applied) -> str | None:
        """Describe what is wrong with a replica's state, or return None."""
        end, state = applied
        if not end:
            return None
        seen = self._seen.setdefault(group_id, OrderedDict())
        other = seen.get(end)
        if other is state:
            return None
        if other is not None:
            self.compared += 1
            if other == state:
                return None
            return f"has at {end} the state\n{state}\nwhere another replica has\n{other}"
        seen[end] = state
        if len(seen) > STATES_KEPT:
            seen.popitem(last=False)
        if isinstance(state, CoordinatorState):
            return next(_owned_twice(state), None)
        return None


def _owned_twice(state: CoordinatorState) -> Iterator[str]:
    for group in state.groups.values():
        holders: dict[TopicPartition, MemberId] = {}
        for member_id, partition, epoch in _holdings(group):
            if partition in holders:
                yield f"{partition} of {group.name} is held by {holders[partition]} and {member_id}"
            if epoch > group.epoch:
                yield f"{partition} was granted to {member_id} at {epoch}, beyond {group.epoch}"
            holders[partition] = member_id
        if holders != group.owners:
            yield f"{group.name} says that {group.owners} own what {holders} hold"


def _holdings(group: Group) -> Iterator[tuple[MemberId, TopicPartition, Epoch]]:
    for member_id, member in group.members.items():
        for partition, epoch in (*member.owned.items(), *member.revoking.items()):
            yield member_id, partition, epoch
