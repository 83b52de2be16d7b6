"""Registers this node's process with the metadata leader, and checks that no newer one replaces it.

A node registers its address, its rack, its host and its boot id at every start. If a later process
registers with the same data directory, or with a copy of it, this process must stop
(`membership_rules`).
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from replication.ports import Clock
from streamlog.cluster.executor import CommandResult
from streamlog.cluster.forwarding import CommandForwarder
from streamlog.cluster.membership_rules import (
    DirectoryIdentity,
    format_controllers,
    superseded_process_error,
)
from streamlog.cluster.metadata.records import RegisterNode
from streamlog.cluster.metadata.state import Node, Partition
from streamlog.cluster.problems import NodeProblems, Problem
from streamlog.cluster.view import ClusterView
from streamlog.model.cluster_version import (
    NEWEST_VERSION,
    VERSION_WITH_HOSTS,
    VERSION_WITH_LISTENERS,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings

TIMEOUT_MS: Final = 5_000
RETRY_PAUSE_MS: Final = 200
DUPLICATE_REFUSALS_MAX: Final = 50
"""How many IDENTITY_IN_USE refusals are retried. The other process may be dead but still seem
alive.
"""

FATAL_REASONS: Final = frozenset(
    {
        Reason.CLUSTER_MISMATCH,
        Reason.NODE_ID_TAKEN,
        Reason.INVALID_REQUEST,
        Reason.INVALID_CONFIG,
        Reason.UNSUPPORTED_VERSION,
    }
)
"""The refusals of a registration after which the node must stop."""

_log = logging.getLogger(__name__)


class NodeRegistrar:
    """Registers this node's process with the metadata leader, and detects if another replaces it."""

    def __init__(
        self,
        settings: LiveSettings,
        identity: DirectoryIdentity,
        boot_id: int,
        *,
        view: ClusterView,
        forwarding: CommandForwarder,
        clock: Clock,
        problems: NodeProblems,
    ) -> None:
        self._settings = settings
        self._identity = identity
        self._boot_id = boot_id
        self._view = view
        self._forwarder = forwarding
        self._clock = clock
        self._problems = problems
        self._first_group_id_since_start: int | None = None

    def is_partition_new_since_start(self, partition: Partition) -> bool:
        """Return whether the partition was created after this process caught up with the metadata."""
        first_new_group_id = self._first_group_id_since_start
        return first_new_group_id is not None and partition.group_id >= first_new_group_id

    @property
    def is_registration_applied(self) -> bool:
        """Whether this node has applied the metadata record that registers its current process."""
        return self._registered_node is not None and self._registered_node.boot_id == self._boot_id

    @property
    def _advertised_listeners(self) -> tuple[tuple[str, str], ...]:
        return tuple(
            (listener.name, listener.advertised) for listener in self._settings.current.listeners
        )

    @property
    def _is_registration_incomplete(self) -> bool:
        """Whether the node must register again, to add its host name or its listeners.

        Those are stored only after the cluster version has been raised far enough.
        """
        state = self._view.state
        node = self._registered_node
        if state is None or node is None:
            return False
        if (
            state.cluster_version >= VERSION_WITH_HOSTS
            and node.host != self._settings.current.host_name
        ):
            return True
        return (
            state.cluster_version >= VERSION_WITH_LISTENERS
            and node.listeners != self._advertised_listeners
        )

    @property
    def _registered_node(self) -> Node | None:
        """This node's entry in the applied metadata, or None if it has never registered."""
        return self._view.node(self._identity.node_id)

    def build_command(self, cluster_id: int) -> RegisterNode:
        """Build a RegisterNode command with this node's current address, identity and settings."""
        return RegisterNode(
            cluster_id,
            self._identity.node_id,
            self._settings.current.advertised,
            self._settings.current.rack,
            self._identity.directory_id,
            self._boot_id,
            self._clock.wall_ms(),
            supported_version=NEWEST_VERSION,
            listeners=self._advertised_listeners,
            host=self._settings.current.host_name,
        )

    async def register(self, cluster_id: int) -> CommandResult:
        """Register this node with the metadata leader, retrying without a timeout.

        Raises StreamlogError if the leader refuses the node permanently.
        """
        duplicate_refusal_count = 0
        started_at_ms = self._clock.monotonic_ms()
        while True:
            try:
                command_result = await self._forwarder.execute(
                    self.build_command(cluster_id), TIMEOUT_MS
                )
                self._problems.clear(Problem.CONTROLLERS_UNREACHABLE)
                return command_result
            except StreamlogError as error:
                if self._clock.monotonic_ms() - started_at_ms > TIMEOUT_MS:
                    self._problems.report(
                        Problem.CONTROLLERS_UNREACHABLE,
                        self._describe_unreachable_controllers(error),
                    )
                duplicate_refusal_count += error.reason is Reason.IDENTITY_IN_USE
                if (
                    error.reason in FATAL_REASONS
                    or duplicate_refusal_count > DUPLICATE_REFUSALS_MAX
                ):
                    raise
                _log.info("registration_postponed", extra={"reason": str(error)})
            await asyncio.sleep(RETRY_PAUSE_MS / 1_000)

    async def keep_registered(
        self, cluster_id: int, earlier_registration: CommandResult | None
    ) -> None:
        """Register this process, then watch for a later process that registers as the same node.

        `earlier_registration` is the result of a registration that was already made, if there is one. Raises
        StreamlogError if this process must stop.
        """
        while True:
            registration = earlier_registration or await self.register(cluster_id)
            earlier_registration = None
            await self._view.wait_until_applied(registration.metadata_offset)
            if not self._view.caught_up.is_set() and (state := self._view.state) is not None:
                self._first_group_id_since_start = state.next_group_id
            self._view.caught_up.set()
            while (
                superseded_error := superseded_process_error(
                    self._identity, self._boot_id, self._registered_node
                )
            ) is None:
                if self._is_registration_incomplete:
                    break
                await self._view.wait_for_change()
            if superseded_error is None:
                continue
            own_node_entry = registration.node
            current_node_entry = self._registered_node
            if (
                own_node_entry is None
                or current_node_entry is None
                or own_node_entry.registered_at_ms <= current_node_entry.registered_at_ms
            ):
                raise superseded_error
            # An earlier start's registration was committed late, so register this one again.

    def _describe_unreachable_controllers(self, error: StreamlogError) -> str:
        return (
            f"the node cannot register: {error.message}. It advertises"
            f" {self._settings.current.advertised}, and looks for controllers at"
            f" {format_controllers(self._settings.current)}: start a majority of them; if their addresses"
            " changed, correct controllers on every node"
        )
