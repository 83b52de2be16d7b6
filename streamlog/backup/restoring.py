"""Restores the state in a backup, such as offsets, queues and schemas, at the coordinators it is for.

Everything goes through the coordinators' ordinary records and limits. Storing an item twice has the
same effect as storing it once, so an interrupted restore can be repeated.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable
from functools import partial
from typing import Any, Final

from consumer_groups.commands import OffsetToCommit
from consumer_groups.types import (
    CommittedOffset,
    GroupName,
    PartitionNumber,
    TopicId,
    TopicPartition,
)
from streamlog.backup.erasures import ErasureCoordinators
from streamlog.backup.features import newest_feature_used
from streamlog.backup.messaging import restore_catalog
from streamlog.backup.v1.backup_service_pb2 import RestoreStateRequest, RestoreStateResponse
from streamlog.backup.v1.leaders_pb2 import Done
from streamlog.backup.v1.state_pb2 import GroupOffset, State
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.view import require_cluster_version
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.internal_topic import partition_of
from streamlog.groups.groups import GroupCoordinators
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.hub.backup import divide_among_hubs, restore_backup_pieces
from streamlog.model.cluster_version import VERSION_WITH_UNCHECKED_DEFAULTS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.core.restored import change_from_backup
from streamlog.queues.queues import QueueSubsystem
from streamlog.queues.schedule import decisions
from streamlog.queues.schedule.state import PENDING
from streamlog.registry.changes import check_parsable_by_all_nodes
from streamlog.registry.coordinator import Registry
from streamlog.registry.decisions import decide_restore as restore_schemas
from streamlog.registry.lookups import resolve_proposed_schema
from streamlog.registry.v1.registry_pb2 import RegistrySnapshot
from streamlog.serving.error_mapping import parse
from streamlog.v1.schema_service_pb2 import SCHEMA_TYPE_AVRO

PIECES_MAX: Final = 1_000
_RESTORE_STATE_METHOD: Final = "RestoreState"
_HUB_METHOD: Final = "RestoreHub"


class StateRestorer:
    """Restores a backup's group offsets, queues, scheduled messages, schemas and messaging state.

    It sends each item to the coordinator that owns it, and stores the items sent to this node.
    """

    def __init__(
        self,
        cluster: Cluster,
        calls: PartitionLeaderCalls,
        groups: GroupCoordinators,
        queues: QueueSubsystem,
        registry: Registry,
        erasures: ErasureCoordinators,
        messaging: MessagingCore,
    ) -> None:
        self._cluster = cluster
        self._calls = calls
        self._messaging = messaging
        self._groups = groups
        self._registry = registry
        self._erasures = erasures
        self._queues = queues.coordinators
        self._schedules = queues.schedules
        calls.register(_RESTORE_STATE_METHOD, State, self._store_at_coordinator)
        calls.register(_HUB_METHOD, State, self._restore_mqtt_state_in_hub)

    async def restore(self, request: RestoreStateRequest) -> RestoreStateResponse:
        """Send each item in a part of a backup to its coordinator, and wait until all are committed.

        Raises StreamlogError.
        """
        state = parse(State, request.state)
        state.ClearField("access")  # AlterAccess restores those entries.
        if (piece_count := sum(len(pieces) for _, pieces in state.ListFields())) > PIECES_MAX:
            error_message = (
                f"{piece_count} pieces of state in one call, at most {PIECES_MAX} are allowed"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        topics = (await self._cluster.operations.fetch_current_metadata()).topics
        if feature := newest_feature_used(state):
            require_cluster_version(self._cluster.view, feature.name, feature.version)
        states_by_partition: defaultdict[PartitionId, State] = defaultdict(State)

        async def share_of(coordinators: CoordinatorSet[Any], key: str) -> State:
            topic = await coordinators.topic.get_or_create()
            return states_by_partition[topic.topic_id, partition_of(key, len(topic.partitions))]

        for group in state.groups:
            (await share_of(self._groups, group.name)).groups.append(group)
        for queue in state.queues:
            (await share_of(self._queues, queue.head.name)).queues.append(queue)
        for schedule_change in state.scheduled:
            if schedule_change.topic_id not in topics:
                raise StreamlogError(
                    Reason.UNKNOWN_TOPIC, f"no topic has the id {schedule_change.topic_id}"
                )
            check_not_internal(name := topics[schedule_change.topic_id].name)
            (await share_of(self._schedules, name)).scheduled.append(schedule_change)
        for registry_snapshot in state.schemas:
            (await share_of(self._registry, "")).schemas.append(registry_snapshot)
        for erasure in state.erasures:
            (await share_of(self._erasures, "")).erasures.append(erasure)
        for partition_id, partition_state in states_by_partition.items():
            await self._calls.call(partition_id, _RESTORE_STATE_METHOD, partition_state, Done)
        if state.messaging:
            await restore_catalog(self._messaging, state.messaging)
        if state.hub:
            await self._messaging.current_topology()
            hub_clients = self._messaging.hub_clients
            await hub_clients.directory.create_hubs_if_due()
            for hub, pieces in divide_among_hubs(state.hub, hub_clients.directory).items():
                await hub_clients[hub].call(_HUB_METHOD, State(hub=pieces), Done)
        return RestoreStateResponse()

    async def _restore_mqtt_state_in_hub(self, partition: LocalPartition, state: State) -> Done:
        await (
            self._cluster.operations.fetch_current_metadata()
        )  # The hub must know the restored users.
        await restore_backup_pieces(self._messaging.hub_runner.running_hub(partition), state.hub)
        return Done()

    async def _store_at_coordinator(self, partition: LocalPartition, state: State) -> Done:
        # A coordinator would drop what refers to a topic that it does not know yet.
        metadata = await self._cluster.operations.fetch_current_metadata()
        for queue in state.queues:
            await self._queues.coordinator_on(partition).execute(change_from_backup(queue))
        if metadata.cluster_version < VERSION_WITH_UNCHECKED_DEFAULTS:
            for registry_snapshot in state.schemas:
                await self._check_and_restore_schema(partition, registry_snapshot)
            state.ClearField("schemas")
        commands: list[Awaitable[object]] = []
        for group in state.groups:
            offsets = list(map(_to_offset_to_commit, group.offsets))
            group_name = GroupName(group.name)
            commands.append(
                self._groups.coordinator_on(partition).commit_as_non_member(
                    group_name, offsets, group.creator
                )
            )
        for schedule_change in state.scheduled:
            schedule_change.added.sequence = 0
            schedule_change.added.state = PENDING
            add_message_command = partial(
                decisions.add_message, schedule_change.topic_id, schedule_change.added
            )
            commands.append(self._schedules.coordinator_on(partition).execute(add_message_command))
        commands += (
            self._registry.coordinator_on(partition).execute(
                partial(restore_schemas, registry_snapshot)
            )
            for registry_snapshot in state.schemas
        )
        commands += (
            self._erasures.coordinator_on(partition).execute(erasure) for erasure in state.erasures
        )
        # The commands are decided in this order, and share their fsyncs.
        for result in await asyncio.gather(*commands, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
        return Done()

    async def _check_and_restore_schema(
        self, partition: LocalPartition, registry_snapshot: RegistrySnapshot
    ) -> None:
        """Restore one part of the schema registry, after checking that all nodes can parse its schema.

        The earlier parts must be restored already, because the schema may refer to them.
        """
        registry = self._registry.coordinator_on(partition)
        for stored_schema in registry_snapshot.schemas:
            if stored_schema.schema.schema_type == SCHEMA_TYPE_AVRO:
                resolved_schema = resolve_proposed_schema(
                    await registry.current_state(), stored_schema.schema, include_deleted=True
                )
                await check_parsable_by_all_nodes(
                    self._cluster.view, self._registry.parser, resolved_schema
                )
        await registry.execute(partial(restore_schemas, registry_snapshot))


def _to_offset_to_commit(saved_offset: GroupOffset) -> OffsetToCommit:
    partition = TopicPartition(
        TopicId(saved_offset.topic_id), PartitionNumber(saved_offset.partition)
    )
    return OffsetToCommit(
        partition,
        CommittedOffset(saved_offset.offset),
        saved_offset.leader_term,
        saved_offset.metadata,
    )
