"""Asks other nodes about the cluster and about this node.

`membership_rules` lists all cases and decides what follows from the answers.

A cluster is bootstrapped once. Every controller starts blank with the same list of controllers. The
first in the list waits until all others respond and are blank. It then writes the bootstrap record
(the cluster id, and the voters with their directory ids) to its disk, and includes it in every
later answer. The others poll until they receive it.

A crash during the bootstrap is harmless. Before the record is on the first controller's disk
nothing has happened, and afterwards the record is only passed on. The record is not also pushed to
the others, because that would be a second mechanism for the same purpose.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Iterable, Sequence
from typing import Final

from google.protobuf.message import DecodeError

from replication.group import GroupHost, MembershipClaim
from replication.ports import CallFailed, IncomingCall, Random
from replication.types import METADATA_GROUP, DirectoryId, NodeId, join_128_bits, split_128_bits
from streamlog.cluster import membership_rules as rules
from streamlog.cluster.calls import PeerChannels
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.membership_rules import (
    DescribeNodeAnswer,
    DirectoryIdentity,
    format_controllers,
)
from streamlog.cluster.metadata.state import BootstrapRecord
from streamlog.cluster.remembered_nodes import controllers_in_local_log
from streamlog.cluster.v1 import cluster_service_pb2 as pb
from streamlog.cluster.v1.metadata_mapping import (
    bootstrap_record_from_proto,
    bootstrap_record_to_proto,
)
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig

DESCRIBE_TIMEOUT_MS: Final = 1_000
POLL_PAUSE_MS: Final = 100
LOG_EVERY_ROUNDS: Final = 100
"""The number of failed attempts to find a cluster between two log messages about the wait."""
DUPLICATE_WAIT_ELECTION_TIMEOUTS: Final = 3
"""How many election timeouts a starting node waits for other nodes to see its old process as dead."""
DUPLICATE_WAIT_MS_MIN: Final = 5_000
"""The minimum time for which a starting node waits for other nodes to see its old process as dead.

The nodes that answer may be busy or far away.
"""
CLAIM_WAIT_MS: Final = 500
"""How long a node waits for a membership claim before it bootstraps alone.

This is more than twice the longest pause between two calls from a member
(TransportSettings.founder_backoff_max_ms), and short enough for the start of a fresh node.
"""
CLAIMS_MAX: Final = 100
"""The number of distinct membership claims that a node accepts per start. It ignores further ones."""

_log = logging.getLogger(__name__)


class MembershipClaimQueue:
    """Queues reports that another cluster treats this node as its own member ("membership claims").

    Each distinct claim is delivered once.
    """

    def __init__(self) -> None:
        self._seen_claims: set[MembershipClaim] = set()
        self._pending_claims: asyncio.Queue[MembershipClaim] = asyncio.Queue()

    def add(self, claim: MembershipClaim) -> None:
        """Record that a node of another cluster called this node as one of its members."""
        if claim not in self._seen_claims and len(self._seen_claims) < CLAIMS_MAX:
            self._seen_claims.add(claim)
            self._pending_claims.put_nowait(claim)

    async def next_claim(self) -> MembershipClaim:
        """Wait until another cluster claims this node as its member, and return that claim."""
        return await self._pending_claims.get()


class ClusterDiscovery:
    """Finds this node's cluster at startup, and later checks that the node still belongs to it."""

    def __init__(
        self,
        config: NodeConfig,
        identity: DirectoryIdentity,
        boot_id: int,
        *,
        view: ClusterView,
        host: GroupHost,
        local: LocalStateFile,
        channels: PeerChannels,
        random: Random,
        claims: MembershipClaimQueue,
    ) -> None:
        self._config = config
        self._identity = identity
        self._boot_id = boot_id
        self._view = view
        self._group_host = host
        self._local_state = local
        self._channels = channels
        self._random = random
        self._membership_claims = claims
        self.is_waiting_for_cluster = False
        """Whether this node has no data, and has asked the controllers without finding a cluster."""

    async def refuse_duplicate_identity(self) -> int:
        """Wait until the controllers see no other process running as this node, or raise IDENTITY_IN_USE.

        Return the highest journal sequence number (LSN) that they have seen this node report as durable,
        or 0.
        """
        config = self._config
        own_id_and_address = (config.node_id, config.advertised)
        addresses = [
            controller[1] for controller in config.controllers if controller != own_id_and_address
        ]
        max_wait_ms = max(
            DUPLICATE_WAIT_MS_MIN, DUPLICATE_WAIT_ELECTION_TIMEOUTS * config.election_timeout_ms
        )
        for _ in range(math.ceil(max_wait_ms / POLL_PAUSE_MS)):
            all_answers = await self._describe_nodes(addresses)
            answers = [
                answer
                for answer in all_answers
                if rules.may_describe_this_node(self._identity, answer)
            ]
            duplicate_error = rules.duplicate_identity_error(self._identity, self._boot_id, answers)
            if duplicate_error is None:
                return max((answer.heard_lsn for answer in answers), default=0)
            await asyncio.sleep(POLL_PAUSE_MS / 1_000)
        assert duplicate_error is not None
        raise duplicate_error

    async def find_cluster(self) -> BootstrapRecord:
        """Return the bootstrap record (id and initial members) of this node's cluster, without a timeout.

        If this node is an initial member, the record is on its disk on return. Any other new node must
        still register. Raises StreamlogError with CLUSTER_MISMATCH, NODE_ID_TAKEN or INVALID_CONFIG.
        """
        saved_record = self._local_state.state.bootstrap_record
        if saved_record is not None:
            remembered_controllers = controllers_in_local_log(self._group_host)
            self._warn_of_stale_controllers(remembered_controllers)
            answers = await self._describe_controllers()
            rules.check_controllers_in_own_cluster(
                self._config, saved_record, remembered_controllers, answers
            )
            return saved_record
        rules.check_blank_node_config(self._config)
        round_count = 0
        while True:
            answers = await self._describe_controllers()
            bootstrap_record = rules.agreed_bootstrap_record(answers)
            for answer in answers:  # With TLS, a removed id could not even try to register.
                rules.check_not_removed(self._identity.node_id, answer)
            if bootstrap_record is None and rules.may_bootstrap(self._config, answers):
                bootstrap_record = await self._bootstrap(answers)
            if bootstrap_record is not None:
                own_replica = rules.find_own_bootstrap_replica(bootstrap_record, self._identity)
                if own_replica is not None:
                    await self._local_state.save(
                        bootstrap_record=bootstrap_record,
                        metadata_replica_id=own_replica.replica_id,
                    )
                self.is_waiting_for_cluster = False
                return bootstrap_record
            self.is_waiting_for_cluster = True
            round_count += 1
            if round_count % LOG_EVERY_ROUNDS == 0:
                self._log_wait_reason(answers)
            await asyncio.sleep(POLL_PAUSE_MS / 1_000)

    async def _bootstrap(self, answers: Sequence[DescribeNodeAnswer]) -> BootstrapRecord:
        """Return the bootstrap record of a new cluster.

        Raises NODE_ID_TAKEN if this node is the only controller and another cluster claims it,
        and INVALID_CONFIG if two controllers share a host.
        """
        rules.check_controller_hosts(self._config, answers)
        if self._config.forms_cluster_alone:
            try:
                async with asyncio.timeout(CLAIM_WAIT_MS / 1_000):
                    claim = await self._membership_claims.next_claim()
            except TimeoutError:
                pass
            else:
                raise rules.membership_claim_error(claim, self._identity.node_id, 0)
        cluster_id = self._random.getrandbits(128) or 1
        return rules.new_bootstrap_record(cluster_id, self._config, self._identity, answers)

    async def watch_membership_claims(self, caught_up: asyncio.Event) -> None:
        """Log an error whenever another cluster treats this node as its own member.

        Raises CLUSTER_MISMATCH if this node knows no other node of its own cluster, because requests
        meant for the other cluster would end up here. That check waits for the event `caught_up`, which
        is set once this node's metadata is up to date after startup.
        """
        while True:
            claim = await self._membership_claims.next_claim()
            cluster_id = self._view.cluster_id
            if claim.cluster_id == cluster_id:
                continue  # received while the directory was blank
            claim_error = rules.membership_claim_error(claim, self._identity.node_id, cluster_id)
            _log.error(
                "claimed_by_another_cluster",
                extra={
                    "cluster_id": f"{cluster_id:032x}",
                    "other_cluster_id": f"{claim.cluster_id:032x}",
                    "peer": claim.node_id,
                    "note": str(claim_error),
                },
            )
            await caught_up.wait()
            if not self._view.other_nodes():
                raise claim_error

    async def check_may_keep_running(self, caught_up: asyncio.Event) -> None:
        """Ask other nodes whether this node was removed, or has formed a separate cluster by mistake.

        Raises NODE_ID_TAKEN or CLUSTER_MISMATCH if so. A removed node is not notified, so it must ask.
        Only a node without partitions can be removed.
        """
        is_only_node = caught_up.is_set() and len(self._view.nodes()) <= 1
        if is_only_node:
            answers = await self._describe_controllers()
        elif all(group_id == METADATA_GROUP for group_id in self._group_host.groups):
            addresses = (
                self._view.address_of(node_id) for node_id in self._group_host.neighbours()
            )
            answers = await self._describe_nodes(
                address for address in addresses if address is not None
            )
        else:
            return
        for answer in answers:
            rules.check_may_keep_running(
                self._identity.node_id, self._view.cluster_id, answer, alone=is_only_node
            )

    async def _describe_controllers(self) -> Sequence[DescribeNodeAnswer]:
        """Call DescribeNode on the other configured controllers, and return the responses.

        A response with another node id than the configured one is logged and left out.
        """
        node_ids_by_address = {
            address: node_id
            for node_id, address in self._config.controllers
            if node_id != self._config.node_id
        }
        answers = []
        for answer in await self._describe_nodes(node_ids_by_address):
            if answer.node_id == node_ids_by_address[answer.address]:
                answers.append(answer)
            else:
                _log.warning(
                    "controller_is_another",
                    extra={
                        "expected": node_ids_by_address[answer.address],
                        "address": answer.address,
                        "answered": answer.node_id,
                    },
                )
        return answers

    async def _describe_nodes(self, addresses: Iterable[str]) -> Sequence[DescribeNodeAnswer]:
        """Call DescribeNode at each address, and return the responses. Failed calls are left out."""
        answers = await asyncio.gather(*(self._describe_node(address) for address in addresses))
        return [answer for answer in answers if answer is not None]

    async def _describe_node(self, address: str) -> DescribeNodeAnswer | None:
        request = pb.DescribeNodeRequest(node_id=self._identity.node_id).SerializeToString()
        try:
            response_bytes = await self._channels.call(
                address, "DescribeNode", request, DESCRIBE_TIMEOUT_MS
            )
            answer = pb.DescribeNodeResponse.FromString(response_bytes)
        except (CallFailed, StreamlogError, DecodeError):
            return None
        has_bootstrap_record = answer.HasField("bootstrap_record")
        return DescribeNodeAnswer(
            address,
            NodeId(answer.node_id),
            DirectoryId(join_128_bits(answer.directory_id_high, answer.directory_id_low)),
            answer.boot_id,
            bootstrap_record_from_proto(answer.bootstrap_record) if has_bootstrap_record else None,
            answer.controllers,
            answer.heard_boot_id,
            answer.heard_lsn,
            answer.asker_removed,
            answer.host,
        )

    async def serve_describe_node(self, _: IncomingCall, request: bytes) -> bytes:
        """Handle a DescribeNode call: return this node's identity and cluster.

        The response also says what this node knows of the caller, such as whether it was removed.
        """
        try:
            caller_id = NodeId(pb.DescribeNodeRequest.FromString(request).node_id)
        except DecodeError:
            caller_id = NodeId(0)
        directory_id_high, directory_id_low = split_128_bits(self._identity.directory_id)
        state = self._view.state
        response = pb.DescribeNodeResponse(
            node_id=self._identity.node_id,
            directory_id_high=directory_id_high,
            directory_id_low=directory_id_low,
            controllers=format_controllers(self._config),
            boot_id=self._boot_id,
            heard_boot_id=self._group_host.boot_id_of(caller_id),
            asker_removed=state is not None and caller_id in state.removed_nodes,
            heard_lsn=self._group_host.journal_position_of(caller_id).lsn,
            host=self._config.host_name,
        )
        bootstrap_record = self._local_state.state.bootstrap_record
        if bootstrap_record is not None:
            response.bootstrap_record.CopyFrom(bootstrap_record_to_proto(bootstrap_record))
        return response.SerializeToString()

    def _warn_of_stale_controllers(self, remembered_controllers: Sequence[NodeId]) -> None:
        """Warn if `new.cluster` is set and the configured controllers differ from the actual ones.

        With those settings, this node would form a separate cluster after losing its disk.
        """
        configured_controllers = [node_id for node_id, _ in self._config.controllers]
        if (
            self._config.bootstrap
            and remembered_controllers
            and configured_controllers != list(remembered_controllers)
        ):
            _log.warning(
                "controllers_outdated",
                extra={
                    "listed": configured_controllers,
                    "in_force": list(remembered_controllers),
                    "note": "list the controllers in force in controllers, and turn new.cluster off:"
                    " if its disk is lost this node would form a cluster of its own",
                },
            )

    def _log_wait_reason(self, answers: Sequence[DescribeNodeAnswer]) -> None:
        """Log why this new node has found no cluster yet, such as controllers that do not respond."""
        configured_controllers = format_controllers(self._config)
        for answer in rules.answers_with_other_controllers(self._config, answers):
            _log.warning(
                "controllers_differ",
                extra={
                    "peer": answer.node_id,
                    "theirs": answer.controllers,
                    "ours": configured_controllers,
                },
            )
        blank_node_ids = sorted(answer.node_id for answer in answers)
        responding_node_ids = {*blank_node_ids, self._config.node_id}
        _log.info(
            "cluster_awaited",
            extra={
                "silent": [
                    node_id
                    for node_id, _ in self._config.controllers
                    if node_id not in responding_node_ids
                ],
                "blank": blank_node_ids,
                "note": f"if it is to be formed, node {self._config.controllers[0][0]} must have"
                " new.cluster set, and all must list the same controllers",
            },
        )
