"""Restores a backup into a cluster.

`prepare` makes every check, and changes nothing. `run` then creates the topics with
`restore.in.progress`, fills them, stores the other state, and removes that setting last. Each step
continues from what the cluster has, so an interrupted restore is simply run again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from streamlog.backup.features import BackupFeature, newest_feature_used
from streamlog.backup.frames import FRAMES_MAX, empty_batch_draft
from streamlog.backup.restoring import PIECES_MAX
from streamlog.backup.v1 import backup_service_pb2 as pb
from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.backup.v1.state_pb2 import Erasure, State
from streamlog.client import ClientError
from streamlog.model.batch import read_size_and_offsets
from streamlog.model.cluster_version import version_needed_message
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import Reason
from streamlog.model.internal_topics import ERASURES_TOPIC, SESSIONS_TOPIC
from streamlog.model.settings.topic import RESTORE_IN_PROGRESS
from streamlog.storage.history.rewriter import BATCH_OFFSETS_MAX
from streamlog.tools.backup.backlogs import load_saved_backlogs, needed_mailbox_topics
from streamlog.tools.backup.calls import BackupClient, Cut
from streamlog.tools.backup.messaging import is_stored_queue_topic
from streamlog.tools.backup.plan import (
    SOURCES_BY_KIND,
    PlannedTopic,
    RestoreOptions,
    RestorePlan,
    plan_restore,
)
from streamlog.tools.backup.progress import BackupProgress
from streamlog.tools.backup.record_removal import erasures_for, remove_records
from streamlog.tools.backup.renumbering import state_with_new_topic_ids
from streamlog.tools.backup.repository import BackupDamaged, BackupRepository
from streamlog.tools.backup.verifying import find_damaged_objects, find_missing_objects
from streamlog.tools.concurrency import map_concurrently
from streamlog.v1 import admin_service_pb2 as admin
from streamlog.v1.access_service_pb2 import AccessEntry, AlterAccessRequest, AlterAccessResponse

PARTITIONS_AT_ONCE: Final = 8
REQUEST_BYTES: Final = 2 << 20
ENTRIES_PER_CALL: Final = 1_000
_ADVICE_BY_REASON: Final = {
    Reason.INVALID_REPLICATION_FACTOR.name: "; --replication-factor overrides the saved one",
    Reason.INVALID_CONFIG.name: "; --set KEY=VALUE overrides a saved setting",
}


class Restorer:
    """Plans and runs one restore. The methods raise CommandFailed, StoreFailed or ClientError."""

    def __init__(
        self, calls: BackupClient, repository: BackupRepository, progress: BackupProgress
    ) -> None:
        self._calls = calls
        self._repository = repository
        self._progress = progress
        self._erasures_by_topic: dict[str, list[Erasure]] = {}
        self.erased_records = 0
        """The number of records that were left out so far, because their keys have been erased."""

    async def prepare(
        self,
        manifest: Manifest,
        options: RestoreOptions,
        *,
        verify: bool = True,
        erase: bool = True,
    ) -> RestorePlan:
        """Plan the restore, and check that the cluster accepts it and that the backup is intact.

        Without `verify`, checksums are not read, and the objects only have to exist. Without `erase`,
        records whose keys were erased after the backup are restored too.
        """
        repository = self._repository
        saved_state = State()
        target_cut = await self._calls.take_cut(["*"], {})
        sources_to_load = [SOURCES_BY_KIND[kind] for kind in options.kinds]
        if "messaging" in options.kinds:
            sources_to_load.append(SESSIONS_TOPIC)
        if not options.ignores_schemas:
            sources_to_load.append(SOURCES_BY_KIND["schemas"])
        for source, state in sorted(manifest.states.items()):
            if source.partition("/")[0] in sources_to_load:
                saved_state.MergeFrom(await repository.state(state.pages, f"the state of {source}"))
        plan = plan_restore(manifest, saved_state, target_cut, options)
        if feature := newest_feature_used(plan.state):
            await self._check_cluster_version(feature)
        for topic in plan.topics:
            await self._create_topic(topic, validate_only=True)
        await self._add_access_entries(plan.state.access[:ENTRIES_PER_CALL], validate_only=True)
        if erase:
            await self._load_erasures(plan, target_cut, options)
        manifest_to_check = Manifest(topics=[topic.saved for topic in plan.topics])
        manifest_to_check.topics.extend(needed_mailbox_topics(manifest, plan.state))
        find_problems = (
            partial(find_damaged_objects, tally=self._progress) if verify else find_missing_objects
        )
        for problem in await find_problems(repository, manifest_to_check):
            raise problem
        return plan

    async def _check_cluster_version(self, feature: BackupFeature) -> None:
        cluster = await self._calls.call_any_node(
            admin.DescribeClusterRequest(), admin.DescribeClusterResponse
        )
        if cluster.cluster_version < feature.version:
            reason = version_needed_message(feature.name, feature.version, cluster.cluster_version)
            raise CommandFailed(
                f"nothing was restored, because {reason}, or add --without {feature.kind}"
            )

    async def _load_erasures(
        self, plan: RestorePlan, target_cut: Cut, options: RestoreOptions
    ) -> None:
        """Load the key erasures of the newest backup and of the cluster, for `run` to apply."""
        backup_numbers = await self._repository.backup_numbers()
        newest_manifest = (
            await self._repository.newest_intact_manifest(backup_numbers) or plan.manifest
        )
        if (
            newest_manifest.number < backup_numbers[-1]
            or plan.manifest.number < newest_manifest.erasures_known_since
        ):
            plan.notes.append(
                "some erasures since this backup may not be known, so repeat them all"
            )
        try:
            state = await self._repository.state(newest_manifest.erasures, "a list of erasures")
        except BackupDamaged as error:
            raise BackupDamaged(f"{error}, which --without erasures does not need") from None
        cluster_erasures = target_cut.state(f"{ERASURES_TOPIC}/0").erasures
        for erasure in (*state.erasures, *cluster_erasures):
            erasure.ClearField("number")
            self._erasures_by_topic.setdefault(erasure.topic, []).append(erasure)
        plan.has_erasures = any(
            name in self._erasures_by_topic
            for topic in plan.topics
            for name in (topic.saved.topic.name, topic.name)
        )
        # The cluster keeps them, in case an older backup from another location is restored later.
        serialized_erasures = {
            erasure.SerializeToString(deterministic=True) for erasure in cluster_erasures
        }
        topic_names = {topic.saved.topic.name for topic in plan.topics}
        plan.state.erasures.extend(
            erasure
            for erasure in state.erasures
            if (erasure.topic in topic_names or not options.topics)
            and erasure.cluster_id != target_cut.cluster_id
            and erasure.SerializeToString(deterministic=True) not in serialized_erasures
        )

    async def run(self, plan: RestorePlan) -> None:
        """Create the planned topics, fill them with records, and restore the other planned state."""
        self._progress.begin_phase("creating topics")
        # ACLs must protect the records from the start, and quotas must not slow the restore down.
        await self._add_access_entries(
            [entry for entry in plan.state.access if not entry.HasField("quota")]
        )
        for topic in plan.topics:
            await self._create_topic(topic)
        partitions = [
            (topic, partition_id)
            for topic in plan.topics
            for partition_id in range(len(topic.saved.partitions))
        ]
        chunks = (
            chunk
            for topic, partition_id in partitions
            for chunk in topic.saved.partitions[partition_id].chunks
        )
        self._progress.begin_phase("restoring", sum(chunk.part.length for chunk in chunks))
        await map_concurrently(
            range(len(partitions)),
            lambda index: self._restore_partition_records(plan, *partitions[index]),
            PARTITIONS_AT_ONCE,
        )

        self._progress.begin_phase("restoring offsets, queues and schemas")
        new_topic_ids = plan.existing_topic_ids | {
            topic.saved.topic.topic_id: topic.topic_id for topic in plan.topics
        }
        serialized_states = (
            state.SerializeToString(deterministic=True)
            for state in state_with_new_topic_ids(plan.state, new_topic_ids)
        )
        await self._restore_state(serialized_states)
        async with load_saved_backlogs(
            self._repository, needed_mailbox_topics(plan.manifest, plan.state)
        ) as backlogs:
            hub_states = (
                State(hub=[backlogs.fill_in_backlog_messages(hub_entry)])
                for hub_entry in plan.state.hub
            )
            await self._restore_state(
                state.SerializeToString(deterministic=True) for state in hub_states
            )
        await self._add_access_entries(
            [entry for entry in plan.state.access if entry.HasField("quota")]
        )
        # Stored queues begin to work now, and may forward messages to the other topics.
        for topic in sorted(
            plan.topics, key=lambda topic: is_stored_queue_topic(topic.saved.topic)
        ):
            # The backup may have become too old for the retention during an interruption.
            retention_setting = {
                key: setting_value
                for key, setting_value in topic.settings.items()
                if key == "retention.ms"
            }
            request = admin.AlterTopicRequest(
                name=topic.name, set=retention_setting, unset=[RESTORE_IN_PROGRESS]
            )
            await self._calls.call_any_node(request, admin.AlterTopicResponse)

    async def _restore_state(self, serialized_states: Iterable[bytes]) -> None:
        for request_states in _split_into_requests(serialized_states, PIECES_MAX):
            await self._calls.call_any_node(
                pb.RestoreStateRequest(state=b"".join(request_states)), pb.RestoreStateResponse
            )

    async def _add_access_entries(
        self, entries: Sequence[AccessEntry], *, validate_only: bool = False
    ) -> None:
        for start_index in range(0, len(entries), ENTRIES_PER_CALL):
            request_entries = entries[start_index : start_index + ENTRIES_PER_CALL]
            request = AlterAccessRequest(put=request_entries, validate_only=validate_only)
            await self._calls.call_any_node(request, AlterAccessResponse, idempotent=validate_only)

    async def _create_topic(self, topic: PlannedTopic, *, validate_only: bool = False) -> None:
        if topic.topic_id:  # An interrupted restore has created it, maybe with other settings.
            if topic.chosen:
                alter_request = admin.AlterTopicRequest(
                    name=topic.name, set=topic.chosen, validate_only=validate_only
                )
                await self._calls.call_any_node(alter_request, admin.AlterTopicResponse)
            return
        request = admin.CreateTopicRequest(
            name=topic.name,
            partition_count=len(topic.saved.partitions),
            replication_factor=topic.replication_factor,
            config=topic.settings,
            validate_only=validate_only,
        )
        try:
            response = await self._calls.call_any_node(
                request, admin.CreateTopicResponse, idempotent=validate_only
            )
        except ClientError as error:
            if error.retriable:
                raise
            advice = _ADVICE_BY_REASON.get(error.reason, "")
            raise CommandFailed(f"topic {topic.name} cannot be created: {error}{advice}") from error
        if not validate_only:
            topic.topic_id = response.topic.topic_id

    async def _restore_partition_records(
        self, plan: RestorePlan, topic: PlannedTopic, partition_id: int
    ) -> None:
        """Append the backed-up records that a partition does not have yet, at their original offsets.

        The offsets before the first backed-up record are filled with empty batches.
        """
        saved_topic = topic.saved.topic
        bounds = saved_topic.partitions[partition_id]
        chunks = topic.saved.partitions[partition_id].chunks
        topic_names = dict.fromkeys((saved_topic.name, topic.name))
        recorded_erasures = [
            erasure for name in topic_names for erasure in self._erasures_by_topic.get(name, ())
        ]
        erasures = erasures_for(recorded_erasures, plan.manifest, saved_topic, partition_id)
        description = f"records of partition {partition_id} of topic {saved_topic.name}"
        make_request = partial(
            pb.RestoreFramesRequest, topic_id=topic.topic_id, partition=partition_id
        )

        async def send(message: pb.RestoreFramesRequest) -> int:
            return (
                await self._calls.call_leader(topic.name, message, pb.RestoreFramesResponse)
            ).end

        async def append(frames: Iterable[bytes]) -> None:
            for request_frames in _split_into_requests(frames, FRAMES_MAX):
                actual_end = await send(make_request(frames=b"".join(request_frames)))
                _, _, expected_end = read_size_and_offsets(request_frames[-1], 0)
                if actual_end != expected_end:
                    partition_label = f"partition {partition_id} of topic {topic.name}"
                    raise CommandFailed(
                        f"{partition_label} unexpectedly ends at offset {actual_end}; is another restore running?"
                    )

        end_offset = await send(make_request())
        first_offset = chunks[0].base if chunks else bounds.start
        has_offset_gaps = (
            bool(end_offset and erasures)
            or sum(chunk.records for chunk in chunks) < bounds.end - first_offset
        )
        await append(
            empty_batch_draft(min(BATCH_OFFSETS_MAX, first_offset - base)).frame(base, 1)
            for base in range(end_offset, first_offset, BATCH_OFFSETS_MAX)
        )
        for chunk in chunks:
            if chunk.end > end_offset:
                frames = await self._repository.read(chunk.part, description)
                filter_frames = partial(
                    remove_records, frames, max(end_offset, chunk.base), chunk.end, erasures
                )
                frames, erased_count = await self._calls.environment.offload(filter_frames)
                self.erased_records = self.erased_records + erased_count
                has_offset_gaps = has_offset_gaps or erased_count > 0
                await append(_each_frame(frames))
            self._progress.add(chunk.part.length, chunk.records, chunk.part.length)
        await send(make_request(finish=True, start=bounds.start, has_holes=has_offset_gaps))


def _each_frame(frames: bytes) -> Iterator[bytes]:
    byte_position = 0
    while byte_position < len(frames):
        size_bytes, _, _ = read_size_and_offsets(frames, byte_position)
        yield frames[byte_position : byte_position + size_bytes]
        byte_position += size_bytes


def _split_into_requests(payloads: Iterable[bytes], count_max: int) -> Iterator[list[bytes]]:
    """Group encoded items into lists of at most `count_max` items and REQUEST_BYTES, one per request.

    An item that is larger than REQUEST_BYTES gets a list of its own.
    """
    request_payloads = list[bytes]()
    size_bytes = 0
    for payload in payloads:
        if request_payloads and (
            len(request_payloads) == count_max or size_bytes + len(payload) > REQUEST_BYTES
        ):
            yield request_payloads
            request_payloads = []
            size_bytes = 0
        request_payloads.append(payload)
        size_bytes += len(payload)
    if request_payloads:
        yield request_payloads
