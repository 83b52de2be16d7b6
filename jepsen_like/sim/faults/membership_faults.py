"""These faults are operators' requests that arrive while other faults are active.

They move partitions, drain nodes, put nodes into maintenance, and change the controllers and
replication factors. Each request goes through some node's `MetadataOperations`, and may be refused or lost.
No request leaves a partition with fewer than three replicas, so one damaged node remains a
minority. A fault counts when a node accepts its request.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final

from jepsen_like.queues import load as queue
from jepsen_like.sim.checks import compacted_replicas
from jepsen_like.sim.clients.workload import TOPIC
from jepsen_like.sim.cluster import Life, SimCluster, SimNode
from jepsen_like.sim.faults.fault import Fired, Heal, Strike
from jepsen_like.sim.options import TRANSACTION_TOPICS, SimOptions
from jepsen_like.sim.trace import Trace
from replication.types import NodeId
from streamlog.cluster.metadata.records import Assignment
from streamlog.cluster.metadata.state import MetadataState, NodeCondition
from streamlog.cluster.operations import MetadataOperations
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import (
    CONSUMER_OFFSETS_TOPIC,
    QUEUES_TOPIC,
    SCHEDULES_TOPIC,
    TRANSACTIONS_TOPIC,
)

CONTROLLERS: Final = 3
COORDINATORS_SHARE: Final = 0.5

Request = Callable[[MetadataOperations], Awaitable[object]]
OperatorsWork = Callable[[MetadataOperations, MetadataState, list[NodeId]], Awaitable[bool]]


class MembershipFaults:
    """This class requests changes of placement and membership, and completes them at the end."""

    def __init__(
        self, cluster: SimCluster, options: SimOptions, trace: Trace, fired: Fired
    ) -> None:
        self._cluster, self._options, self._trace = cluster, options, trace
        self._fired = fired
        self._asked: list[tuple[SimNode, Life, asyncio.Task[None]]] = []
        """Recent requests, some of which may still be unanswered."""

    def faults(self) -> dict[str, Strike]:
        """Return the strikes by the name of their fault."""
        return {
            "move partition": self._move,
            "change factor": self._resize,
            "drain one": lambda rng: self._withdraw(rng, "drain one", NodeCondition.DRAINING),
            "maintenance": lambda rng: self._withdraw(
                rng, "maintenance", NodeCondition.MAINTENANCE
            ),
            "other controllers": self._vote,
        }

    def _move(self, rng: random.Random) -> Heal | None:
        topic, partitions = self._topic(rng)
        number = rng.randrange(partitions)
        nodes = rng.sample(sorted(self._cluster.nodes), self._options.replication_factor)
        wish = Assignment(topic, number, tuple(nodes))
        return self._ask(
            rng,
            "move partition",
            f"{topic}/{number} to {nodes}",
            lambda to: to.move_partitions([wish]),
        )

    def _topic(self, rng: random.Random) -> tuple[str, int]:
        """Choose a topic to change, possibly an internal one. Return its name and partition count."""
        options = self._options
        if options.queues:
            topic = rng.choice([QUEUES_TOPIC, SCHEDULES_TOPIC, queue.TOPIC, queue.DEAD_LETTERS])
            return topic, options.group_partitions if topic.startswith("__") else options.partitions
        if options.transactions:
            topic = rng.choice([TRANSACTIONS_TOPIC, CONSUMER_OFFSETS_TOPIC, *TRANSACTION_TOPICS])
            return topic, options.group_partitions if topic.startswith("__") else options.partitions
        if options.compaction:
            return compacted_replicas.TOPIC, options.partitions
        if options.groups and rng.random() < COORDINATORS_SHARE:
            return CONSUMER_OFFSETS_TOPIC, options.group_partitions
        return TOPIC, options.partitions

    def _resize(self, rng: random.Random) -> Heal | None:
        factor = rng.randint(self._options.replication_factor, len(self._cluster.nodes))
        topic, _ = self._topic(rng)
        return self._ask(
            rng,
            "change factor",
            f"factor {factor} of {topic}",
            lambda to: to.set_replication_factor(topic, factor),
        )

    def _withdraw(self, rng: random.Random, fault: str, condition: NodeCondition) -> Heal | None:
        node_id = rng.choice(sorted(self._cluster.nodes))
        asked = self._ask(
            rng,
            fault,
            f"{condition.name} {node_id}",
            lambda to: to.set_node_condition(node_id, condition),
        )
        if asked is None:
            return None

        def heal() -> None:
            self._ask(
                rng,
                None,
                f"ACTIVE {node_id}",
                lambda to: to.set_node_condition(node_id, NodeCondition.ACTIVE),
            )

        return heal

    def _vote(self, rng: random.Random) -> Heal | None:
        wanted = sorted(rng.sample(sorted(self._cluster.nodes), CONTROLLERS))
        return self._ask(
            rng,
            "other controllers",
            f"controllers {wanted}",
            lambda to: to.set_controllers(wanted),
        )

    def _ask(
        self, rng: random.Random, fault: str | None, what: str, request: Request
    ) -> Heal | None:
        """Send a request to a random node without waiting, or return None if no node is serving.

        `fault` is counted when the node accepts the request.
        """
        serving = [node for node in self._cluster.running() if _operations(node) is not None]
        if not serving:
            return None
        node = rng.choice(serving)
        operations = _operations(node)
        assert operations is not None
        assert node.life is not None
        task = node.life.loop.create_task(self._send(node, fault, what, operations, request))
        self._asked = [*self._unanswered(), (node, node.life, task)]
        return lambda: None

    def _unanswered(self) -> list[tuple[SimNode, Life, asyncio.Task[None]]]:
        """Return the unanswered requests whose process is still alive."""
        return [each for each in self._asked if not each[2].done() and each[0].life is each[1]]

    async def _send(
        self,
        node: SimNode,
        fault: str | None,
        what: str,
        operations: MetadataOperations,
        request: Request,
    ) -> None:
        try:
            await request(operations)
        except StreamlogError as error:
            self._trace.add(f"node {node.node_id}", f"refused {what}: {error}")
        else:
            self._trace.add(f"node {node.node_id}", f"took {what}")
            if fault is not None:
                self._fired(fault)

    async def into_service(self, node: SimNode) -> bool:
        """Ask `node` to reactivate a node that is not retired. Return True once all are active.

        This is necessary because the request that healed a fault may have been lost.
        """
        return await self._as_operator(node, self._into_service)

    async def bring_to_rest(self, node: SimNode) -> bool:
        """Act like `into_service`, and also redirect moves that involve retired nodes.

        Return True once no partition is moving.
        """
        if self._unanswered():
            return False
        return await self._as_operator(node, self._bring_to_rest)

    async def _as_operator(self, node: SimNode, work: OperatorsWork) -> bool:
        operations = _operations(node)
        if operations is None or node.life is None:
            return False
        parts = node.life.node.parts
        state = None if parts is None else parts.cluster.view.state
        if state is None:
            return False
        retired = [each.node_id for each in self._cluster.nodes.values() if each.retired]
        try:
            return await work(operations, state, retired)
        except StreamlogError as error:
            self._trace.add("operator", f"tries again: {error}")
            return False

    async def _into_service(
        self, operations: MetadataOperations, state: MetadataState, retired: list[NodeId]
    ) -> bool:
        for node in state.nodes.values():
            if node.condition is not NodeCondition.ACTIVE and node.node_id not in retired:
                await operations.set_node_condition(node.node_id, NodeCondition.ACTIVE)
                return False
        return True

    async def _bring_to_rest(
        self, operations: MetadataOperations, state: MetadataState, retired: list[NodeId]
    ) -> bool:
        if not await self._into_service(operations, state, retired):
            return False
        stuck = [
            partition
            for partition in state.moving.values()
            if any(node_id in retired for node_id in partition.node_ids)
        ]
        for partition in stuck:
            topic = state.topics[partition.topic_id].name
            kept = [node_id for node_id in partition.node_ids if node_id not in retired]
            spare = [n for n in sorted(state.nodes) if n not in retired and n not in kept]
            nodes = (*kept, *spare)[: len(partition.node_ids)]
            await operations.move_partitions([Assignment(topic, partition.number, nodes)])
        return not stuck and not state.moving


def _operations(node: SimNode) -> MetadataOperations | None:
    """Return the node's `MetadataOperations`, or None if the node is not serving."""
    if not node.is_serving or node.life is None:
        return None
    parts = node.life.node.parts
    return None if parts is None else parts.cluster.operations
