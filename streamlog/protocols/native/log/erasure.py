"""Serves EraseKeys, which physically removes all records with given keys, and DescribeErasure.

DescribeErasure reports how far this node's replicas have carried out such an erasure.

A partition's leader commits the erasure as a cleaning order. From then on it needs no caller: each
replica rewrites its files (`streamlog/partitions/cleaner`) and purges its journal
(`streamlog/storage/journal/purge`) by itself. The node keeps no record of an erasure's progress. It
derives the report from its files, so the report is the same after a restart.

Invariant: no key appears in a log event, an error or a stored byte.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from replication.ports import IncomingCall, Ports
from replication.raft.recovery_epochs import recovery_epoch_of
from replication.types import Position
from streamlog.backup.erasures import ErasureRecorder
from streamlog.cluster.view import ClusterView
from streamlog.model.cluster_version import (
    VERSION_WITH_COMPACTION,
    VERSION_WITH_LAST_ERASURE,
    version_needed_message,
)
from streamlog.model.erasure import why_keys_are_invalid
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.append import writable_config
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.per_partition import (
    ITEMS_PER_REQUEST_MAX,
    answer_each_in_order,
    answer_from_local_leader,
)
from streamlog.protocols.native.metadata import MetadataService
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.store import NodeStore
from streamlog.v1 import log_service_pb2 as pb

SALT_BYTES: Final = 16
PURGE_WAIT_S: Final = 1.0
"""How long DescribeErasure waits for erased records to be purged from the journal or object store."""

_LOG = logging.getLogger(__name__)


class ErasureService:
    """Serves EraseKeys, which physically removes all records with given keys, and DescribeErasure.

    EraseKeys acts on the partitions that this node leads. DescribeErasure reports the progress of this
    node's replicas.
    """

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        view: ClusterView,
        metadata: MetadataService,
        data: DataPlane,
        store: NodeStore,
        evict_from_queues: Callable[[int], None],
        recorder: ErasureRecorder,
    ) -> None:
        """Create the service. `evict_from_queues` drops a topic's records from the caches of queues."""
        self._settings = settings
        self._random = ports.random
        self._view = view
        self._metadata = metadata
        self._data_plane = data
        self._store = store
        self._evict_from_queues = evict_from_queues
        self._erasure_recorder = recorder

    async def erase_keys(
        self, call: IncomingCall, request: pb.EraseKeysRequest
    ) -> pb.EraseKeysResponse:
        """Make all replicas of the listed partitions erase the records with these keys.

        This returns once that instruction is committed. Partitions succeed or fail independently. Raises
        UNKNOWN_TOPIC, INTERNAL_TOPIC, UNSUPPORTED_VERSION or INVALID_REQUEST.
        """
        check_not_internal(request.topic)
        partition_count = self._check_topic_and_count_partitions(request.topic, request.topic_id)
        assert self._view.state is not None
        if (cluster_version := self._view.state.cluster_version) < VERSION_WITH_COMPACTION:
            version_message = version_needed_message(
                "erasures", VERSION_WITH_COMPACTION, cluster_version
            )
            raise StreamlogError(Reason.UNSUPPORTED_VERSION, version_message)
        writable_config(
            self._metadata.find_topic(request.topic)
        )  # A restore would add the keys again.
        keys = list(request.keys)
        erasure_ends_by_partition = dict[int, int]()
        if (problem := why_keys_are_invalid(keys)) is not None:
            raise StreamlogError(Reason.INVALID_REQUEST, problem, {"field": "keys"})
        if len(set(request.partitions)) < len(request.partitions):
            error_message = "a partition is listed twice"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message, {"field": "partitions"})

        async def order_erasure(partition: LocalPartition, result: pb.ErasureOrdered) -> None:
            async with asyncio.timeout(self._settings.current.request_timeout_ms / 1_000):
                # A leader that is cut off must not keep an order that could commit much later.
                await partition.last_offset()
                result.recovery_epoch = recovery_epoch_of(partition.group.term)
                position = await partition.orders.erase_keys(
                    keys, self._new_salt(), is_noted=cluster_version >= VERSION_WITH_LAST_ERASURE
                )
            result.position = position
            erasure_ends_by_partition[partition.number] = partition.creation.offset_at(position)
            _LOG.info(
                "erasure_ordered",
                extra={
                    "topic": request.topic,
                    "partition": partition.number,
                    "keys": len(keys),
                    "before": erasure_ends_by_partition[partition.number],
                },
            )

        async def order_if_leader(partition_number: int) -> pb.ErasureOrdered:
            empty_result = pb.ErasureOrdered(topic_id=request.topic_id, partition=partition_number)
            return await answer_from_local_leader(
                self._data_plane.partitions.for_call(call), empty_result, order_erasure
            )

        results = await answer_each_in_order("partitions", request.partitions, order_if_leader)
        await self._erasure_recorder.record(
            request.topic, request.topic_id, keys, erasure_ends_by_partition
        )
        return pb.EraseKeysResponse(results=results, partition_count=partition_count)

    async def describe_erasure(
        self, request: pb.DescribeErasureRequest
    ) -> pb.DescribeErasureResponse:
        """Report an erasure's progress on this node: which files may still contain the erased records.

        Raises UNKNOWN_TOPIC or INVALID_REQUEST.
        """
        topic_id = request.topic_id
        store = self._store
        self._check_topic_and_count_partitions(request.topic, topic_id)
        if not 1 <= len(request.orders) <= ITEMS_PER_REQUEST_MAX:
            error_message = f"{len(request.orders)} orders in one call, 1 to {ITEMS_PER_REQUEST_MAX} are allowed"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message, {"field": "orders"})
        if request.finish:
            self._evict_from_queues(topic_id)
            self._data_plane.conversions.evict_topic(topic_id)
            if any(log.orders and log.orders[-1].tier for log in store.logs_of(topic_id)):
                self._data_plane.remote_cache.drop_blocks()
            if store.purger.is_purge_pending(topic_id):
                with suppress(TimeoutError):
                    async with asyncio.timeout(PURGE_WAIT_S):
                        await store.purge_journal()
        orders_by_partition = {order.partition: order for order in request.orders}
        await self._wait_for_object_store_checks(topic_id, orders_by_partition)
        response = pb.DescribeErasureResponse(
            node_id=self._settings.current.node_id,
            known_node_ids=[node.node_id for node in self._view.nodes()],
            unknown_directories=await store.unknown_log_directories(),
        )
        for log in store.logs_of(topic_id):
            if (order := orders_by_partition.get(log.creation.partition)) is not None:
                state = await self._erasure_state_of(log, order)
                is_waiting_for_object_store = (
                    state == pb.ERASURE_STATE_ERASED
                    and not self._is_erased_from_object_store(log, order)
                )
                response.replicas.add(
                    partition=order.partition,
                    state=pb.ERASURE_STATE_REWRITING if is_waiting_for_object_store else state,
                    waits_for_store=is_waiting_for_object_store,
                    before_offset=log.creation.offset_at(Position(order.position)),
                    waits_for_transaction=state == pb.ERASURE_STATE_REWRITING
                    and bool(log.records.oldest_open_transaction_id(Position(order.position))),
                )
        # These come last, because whatever removes a log meanwhile also requests a purge.
        response.deleting_replicas = store.has_pending_deletions
        response.journal_purged = not store.purger.is_purge_pending(topic_id)
        response.journal_waiting_for = store.purger.waiting_for or ""
        response.disk_full = store.space.is_full
        return response

    def _is_erased_from_object_store(self, log: GroupLog, order: pb.ErasureOrdered) -> bool:
        return self._data_plane.tiering.has_erased(log, Position(order.position))

    async def _wait_for_object_store_checks(
        self, topic_id: int, orders_by_partition: Mapping[int, pb.ErasureOrdered]
    ) -> None:
        """Ask the replicas to check that the object store has no erased records left, and wait briefly.

        A replica must repeat that check after each restart.
        """
        sweep_tasks = [
            sweep_task
            for log in self._store.logs_of(topic_id)
            if (order := orders_by_partition.get(log.creation.partition)) is not None
            if (
                sweep_task := self._data_plane.tiering.request_erasure_sweep(
                    log, Position(order.position)
                )
            )
        ]
        if sweep_tasks:
            await asyncio.wait(sweep_tasks, timeout=PURGE_WAIT_S)

    async def _erasure_state_of(self, log: GroupLog, order: pb.ErasureOrdered) -> pb.ErasureState:
        position = Position(order.position)
        if log.needs_install:
            return pb.ERASURE_STATE_DAMAGED
        if recovery_epoch_of(log.end.term) > order.recovery_epoch:
            return pb.ERASURE_STATE_RECOVERED
        if log.end.end <= position or recovery_epoch_of(log.end.term) < order.recovery_epoch:
            return pb.ERASURE_STATE_BEHIND
        if not log.records.has_erased(position):
            return pb.ERASURE_STATE_REWRITING
        if await self._store.has_other_generations(log):
            return pb.ERASURE_STATE_COPYING
        return pb.ERASURE_STATE_ERASED

    def _new_salt(self) -> bytes:
        return self._random.getrandbits(8 * SALT_BYTES).to_bytes(SALT_BYTES, "big")

    def _check_topic_and_count_partitions(self, name: str, topic_id: int) -> int:
        """Check that the named topic has this id, and return its number of partitions.

        Permissions are checked by name, so the id must belong to the same topic.
        """
        topic = self._metadata.find_topic(name)
        if topic.topic_id != topic_id:
            raise StreamlogError(
                Reason.UNKNOWN_TOPIC, f"topic {name!r} has the id {topic.topic_id}, not {topic_id}"
            )
        return len(topic.partitions)
