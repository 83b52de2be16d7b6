"""Sends a command to the current metadata leader and returns its result.

A definite but temporary refusal (NOT_LEADER, no leader, a full queue) is retried until the timeout.
A missing response may hide a change that was made. The command is still sent again, because every
command is safe to repeat: topic commands have a `request_id`, registrations are idempotent, and at
worst a block of producer ids is wasted. METADATA_OUTCOME_UNKNOWN is raised only if a response was
lost and no later attempt got a result before the timeout.

A node that remembers several controllers also retries after CLUSTER_MISMATCH. One of those
controllers may have lost its disk and become the leader of a cluster of its own.
"""

from __future__ import annotations

import asyncio
from typing import Final

from google.protobuf.message import DecodeError

from replication.group import GroupHost
from replication.ports import CallFailed, Clock, Random
from replication.types import METADATA_GROUP, split_128_bits
from streamlog.cluster.calls import PeerChannels
from streamlog.cluster.executor import CommandExecutor, CommandResult, decode_command_result
from streamlog.cluster.metadata.records import Command
from streamlog.cluster.remembered_nodes import controllers_in_local_log
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.v1.metadata_mapping import command_to_proto
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.node import NodeConfig

BACKOFF_MIN_MS: Final = 20.0
BACKOFF_MAX_MS: Final = 500.0
ATTEMPT_TIMEOUT_MS: Final = 2_000.0
"""After this long without a response, the command is sent again, possibly to another node."""

_RETRIABLE_REASONS: Final = frozenset(
    {Reason.NOT_LEADER, Reason.LEADER_NOT_AVAILABLE, Reason.METADATA_UNAVAILABLE, Reason.OVERLOADED}
)
_OUTCOME_UNKNOWN_REASONS: Final = frozenset(
    {Reason.METADATA_OUTCOME_UNKNOWN, Reason.REQUEST_TIMED_OUT, Reason.STORAGE_FAILED}
)


class CommandForwarder:
    """Executes commands on whichever node leads the metadata."""

    def __init__(
        self,
        config: NodeConfig,
        *,
        view: ClusterView,
        host: GroupHost,
        executor: CommandExecutor,
        channels: PeerChannels,
        clock: Clock,
        random: Random,
    ) -> None:
        self._view = view
        self._group_host = host
        self._executor = executor
        self._channels = channels
        self._clock = clock
        self._random = random
        self._controller_addresses = [
            address for node_id, address in config.controllers if node_id != config.node_id
        ]
        self._address_rotation_index = 0
        self._leader_hint: str | None = None

    async def execute(self, command: Command, timeout_ms: float) -> CommandResult:
        """Send a command to the metadata leader and return its result, retrying for up to `timeout_ms`.

        Raises StreamlogError: the reason why the leader refused the command, METADATA_UNAVAILABLE
        (certainly not executed), or METADATA_OUTCOME_UNKNOWN.
        """
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        backoff_ms = BACKOFF_MIN_MS
        is_outcome_unknown = False
        last_error_message = "no controller is known"
        while (remaining_ms := deadline_ms - self._clock.monotonic_ms()) > 0:
            try:
                return await self._execute_once(command, min(remaining_ms, ATTEMPT_TIMEOUT_MS))
            except StreamlogError as error:
                last_error_message = error.message
                if error.reason in _OUTCOME_UNKNOWN_REASONS:
                    is_outcome_unknown = True
                elif error.reason not in _RETRIABLE_REASONS and not self._is_from_other_cluster(
                    error
                ):
                    raise
            except CallFailed as call_error:
                last_error_message = str(call_error)
                is_outcome_unknown = True
            # Jitter the backoff, so that nodes that lost the same leader do not retry together.
            pause_ms = backoff_ms * (0.5 + self._random.random() / 2)
            backoff_ms = min(2 * backoff_ms, BACKOFF_MAX_MS)
            await asyncio.sleep(min(pause_ms, max(remaining_ms, 0)) / 1_000)
        reason = (
            Reason.METADATA_OUTCOME_UNKNOWN if is_outcome_unknown else Reason.METADATA_UNAVAILABLE
        )
        raise StreamlogError(
            reason, f"{reason.info.documentation} Last error: {last_error_message}"
        )

    async def _execute_once(self, command: Command, timeout_ms: float) -> CommandResult:
        if self._executor.is_leader:
            return await self._executor.execute(command, timeout_ms)
        address = self._guess_leader_address()
        if address is None:
            raise StreamlogError(Reason.LEADER_NOT_AVAILABLE, "no metadata leader is known")
        cluster_id_high, cluster_id_low = split_128_bits(self._view.cluster_id)
        request = pb.ExecuteRequest(
            command=command_to_proto(command),
            cluster_id_high=cluster_id_high,
            cluster_id_low=cluster_id_low,
        )
        try:
            response_bytes = await self._channels.call(
                address, "Execute", request.SerializeToString(), timeout_ms
            )
            return decode_command_result(response_bytes)
        except StreamlogError as error:
            if error.reason is Reason.NOT_LEADER:
                self._leader_hint = error.metadata.get("leader_address") or None
                if self._leader_hint == address:
                    self._leader_hint = None
            raise
        except DecodeError as error:
            raise StreamlogError(
                Reason.METADATA_OUTCOME_UNKNOWN, f"{address} sent no ExecuteResponse"
            ) from error

    def _is_from_other_cluster(self, error: StreamlogError) -> bool:
        """Return whether the error may come from a controller that has since formed its own cluster.

        That can happen after it lost its disk. Such a CLUSTER_MISMATCH says nothing about this node's
        cluster, so the command is retried.
        """
        is_cluster_mismatch = error.reason is Reason.CLUSTER_MISMATCH
        return is_cluster_mismatch and len(controllers_in_local_log(self._group_host)) > 1

    def _guess_leader_address(self) -> str | None:
        """Return the address at which to try the metadata leader next, or None.

        The leader that the last NOT_LEADER error named comes first. Otherwise, attempts alternate between
        the leader known to this node and the configured controllers.
        """
        if self._leader_hint is not None:
            hint = self._leader_hint
            self._leader_hint = None
            return hint
        known_leader = self._group_host.leader_of(METADATA_GROUP)
        if known_leader is not None and self._address_rotation_index % 2 == 0:
            address = self._view.address_of(known_leader.node_id)
            if address is not None:
                self._address_rotation_index += 1
                return address
        if not self._controller_addresses:
            return None
        self._address_rotation_index += 1
        return self._controller_addresses[
            self._address_rotation_index // 2 % len(self._controller_addresses)
        ]
