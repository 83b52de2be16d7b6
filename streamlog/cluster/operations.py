"""Offers the metadata changes that clients, operators and coordinators request on this node.

Every change returns when it is committed and this node's view shows it (see `wait_until_applied`).
Its consequences, such as new replicas, copies and leadership transfers, are carried out by
`local_replicas`, `group_members`, `drain` and `leadership`, and can be observed in the view. All
calls are safe to repeat.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from replication.group import GroupHost
from replication.ports import ComputeWorker, Random
from replication.types import NodeId, Position
from streamlog.cluster.drain import moves_to_assignments
from streamlog.cluster.executor import CommandResult
from streamlog.cluster.forwarding import CommandForwarder
from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.cluster.metadata.records import (
    AccessChanged,
    AddPartitions,
    AllocateProducerIds,
    AlterAccess,
    AlterTopic,
    Assignment,
    Command,
    CreateTopic,
    DeleteTopic,
    RaiseClusterVersion,
    ReassignPartitions,
    RemoveNode,
    SetControllers,
    SetNodeCondition,
    SetReplicationFactor,
)
from streamlog.cluster.metadata.relocation import MovePlanner
from streamlog.cluster.metadata.state import MetadataState, NodeCondition, Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import User
from streamlog.model.cluster_version import VERSION_WITH_KAFKA
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings

PRODUCER_ID_BLOCK_SIZE: Final = 1_000
"""The number of producer ids that a node takes from the metadata at a time."""
LOCAL_APPLY_TIMEOUT_MS: Final = 5_000
"""The longest wait for this node to apply a metadata change that the leader has committed."""

_log = logging.getLogger(__name__)


class MetadataOperations:
    """Builds metadata commands, forwards them to the leader, and waits for their results."""

    def __init__(
        self,
        node_id: NodeId,
        settings: LiveSettings,
        *,
        view: ClusterView,
        host: GroupHost,
        forwarding: CommandForwarder,
        random: Random,
    ) -> None:
        self._node_id = node_id
        self._settings = settings
        self._view = view
        self._group_host = host
        self._forwarder = forwarding
        self._random = random
        self._next_producer_id = self._producer_id_block_end = 0
        self._producer_ids_lock = asyncio.Lock()
        self.user_creation_hooks: list[Callable[[Sequence[str]], Awaitable[None]]] = []
        """The hooks that get the names of users before those are created or replaced.

        A hook may raise StreamlogError to refuse the change.
        """

    # Topics and producers.

    @property
    def default_replication_factor(self) -> int:
        """The replication factor for a topic that is created without one."""
        # Count controllers that have not registered yet too. Otherwise the first topic of a new
        # cluster could get fewer replicas than the cluster will have hosts.
        return min(self._settings.current.default_replication_factor, self._view.host_count())

    async def create_topic(
        self,
        name: str,
        *,
        partition_count: int = 0,
        replication_factor: int = 0,
        overrides: Mapping[str, str] | None = None,
        assigned: Sequence[Assignment] = (),
        validate_only: bool = False,
        timeout_ms: float | None = None,
        user: str = "",
    ) -> Topic:
        """Create a topic, and return it once the creation is committed.

        A `partition_count` or `replication_factor` of 0 selects the node's default. The topic and its
        partitions count against the share that `user` has of the cluster's limits. Raises StreamlogError:
        INVALID_TOPIC_NAME, INVALID_PARTITION_COUNT, INVALID_REPLICATION_FACTOR, INVALID_CONFIG,
        TOPIC_EXISTS, METADATA_UNAVAILABLE, METADATA_OUTCOME_UNKNOWN.
        """
        check_topic_name(name)
        if assigned:
            self._require_kafka_cluster_version("assigning new partitions")
        command = CreateTopic(
            name,
            partition_count or self._settings.current.default_partitions,
            replication_factor or self.default_replication_factor,
            dict(overrides or {}),
            self._new_request_id(),
            validate_only,
            assignments=tuple(assigned),
            user=user,
        )
        return await self._execute_topic_command(command, timeout_ms)

    async def alter_topic(
        self,
        name: str,
        *,
        overrides: Mapping[str, str] | None = None,
        unset: Sequence[str] = (),
        validate_only: bool = False,
        only_raise: bool = False,
        timeout_ms: float | None = None,
    ) -> Topic:
        """Change a topic's settings. Raises the errors of `create_topic`, and UNKNOWN_TOPIC."""
        check_topic_name(name)
        command = AlterTopic(
            name,
            dict(overrides or {}),
            tuple(unset),
            validate_only,
            self._new_request_id(),
            only_raise,
        )
        return await self._execute_topic_command(command, timeout_ms)

    async def add_partitions(
        self,
        name: str,
        *,
        partition_count: int,
        assigned: Sequence[Assignment] = (),
        validate_only: bool = False,
        timeout_ms: float | None = None,
        user: str = "",
    ) -> Topic:
        """Grow a topic to `partition_count` partitions. Raises the errors of `alter_topic`.

        The new partitions count against the share that `user` has of the cluster's limit on partitions.
        """
        check_topic_name(name)
        if assigned:
            self._require_kafka_cluster_version("assigning new partitions")
        command = AddPartitions(
            name, partition_count, validate_only, (), self._new_request_id(), tuple(assigned), user
        )
        return await self._execute_topic_command(command, timeout_ms)

    async def delete_topic(
        self, name: str, *, topic_id: int = 0, timeout_ms: float | None = None
    ) -> None:
        """Delete a topic. The deletion is committed on return, and the files are removed later.

        Raises the errors of `alter_topic`.
        """
        check_topic_name(name)
        if topic_id:
            self._require_kafka_cluster_version("deleting a topic by its id")
        await self._execute_and_wait(
            DeleteTopic(name, self._new_request_id(), topic_id), timeout_ms
        )

    async def wait_for_topic(self, name: str, timeout_ms: float) -> Topic:
        """Return the topic as soon as this node knows it. Raises UNKNOWN_TOPIC on timeout."""
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                while (topic := self._view.topic(name)) is None:
                    await self._view.wait_for_change()
                return topic
        except TimeoutError:
            raise StreamlogError(
                Reason.UNKNOWN_TOPIC, f"there is no topic {name!r} after {timeout_ms:g} ms"
            ) from None

    async def allocate_producer_id(self, *, timeout_ms: float | None = None) -> int:
        """Return a producer id that was never used. Raises StreamlogError(METADATA_UNAVAILABLE).

        The unused ids of the node's current block are lost at a restart.
        """
        async with self._producer_ids_lock:
            if self._next_producer_id == self._producer_id_block_end:
                # Asking twice at worst wastes a block.
                command_result = await self._forwarder.execute(
                    AllocateProducerIds(self._node_id, PRODUCER_ID_BLOCK_SIZE),
                    timeout_ms or self._settings.current.request_timeout_ms,
                )
                self._next_producer_id = command_result.first_producer_id
                self._producer_id_block_end = self._next_producer_id + PRODUCER_ID_BLOCK_SIZE
            self._next_producer_id += 1
            return self._next_producer_id - 1

    # Nodes and placement.

    async def set_node_condition(
        self,
        node_id: NodeId,
        condition: NodeCondition,
        *,
        replacement: NodeId | None = None,
        force: bool = False,
        validate_only: bool = False,
        whole_host: bool = False,
    ) -> None:
        """Take a node, or all nodes of its host, out of service or back into service.

        Raises StreamlogError: UNKNOWN_NODE, MAJORITY_AT_RISK, INVALID_REQUEST,
        INVALID_REPLICATION_FACTOR, METADATA_*.
        """
        await self._execute_and_wait(
            SetNodeCondition(
                node_id,
                condition,
                replacement or NodeId(0),
                force,
                validate_only,
                request_id=self._new_request_id(),
                whole_host=whole_host,
            )
        )

    async def remove_node(self, node_id: NodeId, *, validate_only: bool = False) -> None:
        """Remove a node permanently. Raises StreamlogError: UNKNOWN_NODE, NODE_IN_USE, METADATA_*."""
        await self._execute_and_wait(RemoveNode(node_id, validate_only, self._new_request_id()))

    async def set_controllers(
        self, node_ids: Sequence[NodeId], *, validate_only: bool = False
    ) -> None:
        """Choose these nodes as the controllers, which are the voters of the metadata's Raft group.

        Raises StreamlogError: UNKNOWN_NODE, MAJORITY_AT_RISK, INVALID_REQUEST, METADATA_*.
        """
        await self._execute_and_wait(
            SetControllers(tuple(node_ids), validate_only, request_id=self._new_request_id())
        )

    async def raise_cluster_version(self, version: int, *, validate_only: bool = False) -> int:
        """Raise the cluster version and return it. 0 selects the newest that all nodes support.

        Raises StreamlogError: INVALID_REQUEST, METADATA_*.
        """
        command = RaiseClusterVersion(version, validate_only, self._new_request_id())
        return (await self._execute_and_wait(command)).cluster_version

    async def move_partitions(
        self, assignments: Sequence[Assignment], *, force: bool = False, validate_only: bool = False
    ) -> None:
        """Assign partitions to new nodes. Either all assignments are accepted, or none is.

        Raises StreamlogError: UNKNOWN_*, MAJORITY_AT_RISK, INVALID_REQUEST, METADATA_*.
        """
        await self._execute_and_wait(
            ReassignPartitions(
                tuple(assignments), force, validate_only, request_id=self._new_request_id()
            )
        )

    async def set_replication_factor(
        self, topic: str, replication_factor: int, *, validate_only: bool = False
    ) -> Topic:
        """Set a topic's replication factor, and return the topic with its desired placement.

        Raises StreamlogError: UNKNOWN_TOPIC, INVALID_REPLICATION_FACTOR, MAJORITY_AT_RISK,
        METADATA_*.
        """
        return await self._execute_topic_command(
            SetReplicationFactor(
                topic, replication_factor, validate_only, request_id=self._new_request_id()
            )
        )

    async def plan_balance(
        self, max_move_count: int, worker: ComputeWorker
    ) -> tuple[Assignment, ...]:
        """Propose at most `max_move_count` partition moves that even out the nodes' load, without making them.

        The plan is based on the metadata that this node has applied.
        """
        state = self._view.state
        if state is None:
            return ()
        dead_nodes = state.dead_nodes(self._group_host.live_nodes())
        return moves_to_assignments(
            state,
            await worker.run(lambda: MovePlanner(state, dead_nodes).plan_balance(max_move_count)),
        )

    # Access.

    async def alter_access(self, command: AlterAccess) -> tuple[AccessChanged, Position]:
        """Change users, API keys, roles, ACLs or quotas.

        Return what changed, and the metadata offset that a node must apply to enforce the change. Raises
        StreamlogError: UNKNOWN_ACCESS_ENTRY, USER_EXISTS, UNSUPPORTED_VERSION, INVALID_REQUEST,
        METADATA_*.
        """
        if command.merge_credentials:
            self._require_kafka_cluster_version("changing single credentials")
        user_names = [
            access_entry.name for access_entry in command.put if isinstance(access_entry, User)
        ]
        may_create_users = not (command.validate_only or command.only_first)
        for creation_hook in self.user_creation_hooks if user_names and may_create_users else ():
            await creation_hook(user_names)
        decoy_key = self._random.getrandbits(256).to_bytes(32)
        command_result = await self._execute_and_wait(
            replace(command, decoy_key=decoy_key, request_id=self._new_request_id())
        )
        assert command_result.access_changed is not None
        return command_result.access_changed, command_result.metadata_offset

    def _require_kafka_cluster_version(self, feature: str) -> None:
        """Raise UNSUPPORTED_VERSION if the cluster version is older than support for Kafka's protocol.

        `feature` names the requested feature. This node must check, because a metadata leader of an older
        release would silently ignore the command's new field.
        """
        if self._view.state is None or self._view.state.cluster_version < VERSION_WITH_KAFKA:
            raise StreamlogError(
                Reason.UNSUPPORTED_VERSION,
                f"{feature} needs cluster version {VERSION_WITH_KAFKA}: upgrade all nodes, then"
                " `streamlog cluster raise-version`",
            )

    def _new_request_id(self) -> int:
        """Return a random request id, which makes a retry after a lost response safe."""
        return self._random.getrandbits(64) or 1

    async def _execute_topic_command(
        self, command: Command, timeout_ms: float | None = None
    ) -> Topic:
        command_result = await self._execute_and_wait(command, timeout_ms)
        if command_result.topic is None:
            raise StreamlogError(Reason.INTERNAL_ERROR, "the metadata leader named no topic")
        return command_result.topic

    async def _execute_and_wait(
        self, command: Command, timeout_ms: float | None = None
    ) -> CommandResult:
        """Execute a command on the metadata leader, and wait until this node has applied the change."""
        if self._view.cluster_id == 0:
            raise StreamlogError(
                Reason.METADATA_UNAVAILABLE, "this node has not joined its cluster yet"
            )
        command_result = await self._forwarder.execute(
            command, timeout_ms or self._settings.current.request_timeout_ms
        )
        await self.wait_until_applied(command_result.metadata_offset)
        return command_result

    async def fetch_current_metadata(self) -> MetadataState:
        """Return metadata that has every change that was committed before the call.

        Raises StreamlogError: METADATA_*.
        """
        # Any command would do that the controllers confirm and that changes nothing.
        command_result = await self._execute_and_wait(
            RaiseClusterVersion(0, True, self._new_request_id())
        )
        if self._view.state is None or self._view.metadata_offset < command_result.metadata_offset:
            raise StreamlogError(Reason.METADATA_UNAVAILABLE, "this node's metadata is behind")
        return self._view.state

    async def wait_until_applied(self, offset: Position) -> None:
        """Wait until this node has applied the metadata up to `offset`, so callers see their own changes.

        The change is committed however long this takes, so the wait is bounded and a timeout is only
        logged.
        """
        try:
            async with asyncio.timeout(LOCAL_APPLY_TIMEOUT_MS / 1_000):
                await self._view.wait_until_applied(offset)
        except TimeoutError:
            _log.warning("metadata_view_behind", extra={"waited_ms": LOCAL_APPLY_TIMEOUT_MS})
