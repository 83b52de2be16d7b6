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
        self, manifest: Manifest, choice: RestoreOptions, *, verify: bool = True, erase: bool = True
    ) -> RestorePlan:
        """Plan the restore, and check that the cluster accepts it and that the backup is intact.

        Without `verify`, checksums are not read, and the objects only have to exist. Without `erase`,
        records whose keys were erased after the backup are restored too.
        """
        repository = self._repository
        saved = State()
        target = await self._calls.take_cut(["*"], {})
        wanted = [SOURCES_BY_KIND[kind] for kind in choice.kinds]
        if "messaging" in choice.kinds:
            wanted.append(SESSIONS_TOPIC)
        if not choice.ignores_schemas:
            wanted.append(SOURCES_BY_KIND["schemas"])
        for source, state in sorted(manifest.states.items()):
            if source.partition("/")[0] in wanted:
                saved.MergeFrom(await repository.state(state.pages, f"the state of {source}"))
        plan = plan_restore(manifest, saved, target, choice)
        if feature := newest_feature_used(plan.state):
            await self._check_cluster_version(feature)
        for topic in plan.topics:
            await self._create_topic(topic, validate_only=True)
        await self._add_access_entries(plan.state.access[:ENTRIES_PER_CALL], validate_only=True)
        if erase:
            await self._load_erasures(plan, target, choice)
        needed = Manifest(topics=[each.saved for each in plan.topics])
        needed.topics.extend(needed_mailbox_topics(manifest, plan.state))
        check = (
            partial(find_damaged_objects, tally=self._progress) if verify else find_missing_objects
        )
        for problem in await check(repository, needed):
            raise problem
        return plan

    async def _check_cluster_version(self, feature: BackupFeature) -> None:
        cluster = await self._calls.call_any_node(
            admin.DescribeClusterRequest(), admin.DescribeClusterResponse
        )
        if cluster.cluster_version < feature.version:
            why = version_needed_message(feature.name, feature.version, cluster.cluster_version)
            raise CommandFailed(
                f"nothing was restored, because {why}, or add --without {feature.kind}"
            )

    async def _load_erasures(self, plan: RestorePlan, target: Cut, choice: RestoreOptions) -> None:
        """Load the key erasures of the newest backup and of the cluster, for `run` to apply."""
        numbers = await self._repository.backup_numbers()
        newest = await self._repository.newest_intact_manifest(numbers) or plan.manifest
        if newest.number < numbers[-1] or plan.manifest.number < newest.erasures_known_since:
            plan.notes.append(
                "some erasures since this backup may not be known, so repeat them all"
            )
        try:
            state = await self._repository.state(newest.erasures, "a list of erasures")
        except BackupDamaged as error:
            raise BackupDamaged(f"{error}, which --without erasures does not need") from None
        present = target.state(f"{ERASURES_TOPIC}/0").erasures
        for each in (*state.erasures, *present):
            each.ClearField("number")
            self._erasures_by_topic.setdefault(each.topic, []).append(each)
        # The cluster keeps them, in case an older backup from another location is restored later.
        known = {each.SerializeToString(deterministic=True) for each in present}
        names = {each.saved.topic.name for each in plan.topics}
        plan.state.erasures.extend(
            each
            for each in state.erasures
            if (each.topic in names or not choice.topics)
            and each.cluster_id != target.cluster_id
            and each.SerializeToString(deterministic=True) not in known
        )

    async def run(self, plan: RestorePlan) -> None:
        """Create the planned topics, fill them with records, and restore the other planned state."""
        self._progress.begin_phase("creating topics")
        # ACLs must protect the records from the start, and quotas must not slow the restore down.
        await self._add_access_entries(
            [each for each in plan.state.access if not each.HasField("quota")]
        )
        for topic in plan.topics:
            await self._create_topic(topic)
        partitions = [
            (topic, number)
            for topic in plan.topics
            for number in range(len(topic.saved.partitions))
        ]
        chunks = (
            each for topic, number in partitions for each in topic.saved.partitions[number].chunks
        )
        self._progress.begin_phase("restoring", sum(each.part.length for each in chunks))
        await map_concurrently(
            range(len(partitions)),
            lambda index: self._restore_partition_records(plan, *partitions[index]),
            PARTITIONS_AT_ONCE,
        )

        self._progress.begin_phase("restoring offsets, queues and schemas")
        ids = plan.existing_topic_ids | {
            each.saved.topic.topic_id: each.topic_id for each in plan.topics
        }
        pieces = (
            each.SerializeToString(deterministic=True)
            for each in state_with_new_topic_ids(plan.state, ids)
        )
        await self._restore_state(pieces)
        async with load_saved_backlogs(
            self._repository, needed_mailbox_topics(plan.manifest, plan.state)
        ) as log:
            hub = (State(hub=[log.fill_in_backlog_messages(each)]) for each in plan.state.hub)
            await self._restore_state(each.SerializeToString(deterministic=True) for each in hub)
        await self._add_access_entries(
            [each for each in plan.state.access if each.HasField("quota")]
        )
        # Stored queues begin to work now, and may forward messages to the other topics.
        for topic in sorted(plan.topics, key=lambda each: is_stored_queue_topic(each.saved.topic)):
            # The backup may have become too old for the retention during an interruption.
            retention = {key: text for key, text in topic.settings.items() if key == "retention.ms"}
            request = admin.AlterTopicRequest(
                name=topic.name, set=retention, unset=[RESTORE_IN_PROGRESS]
            )
            await self._calls.call_any_node(request, admin.AlterTopicResponse)

    async def _restore_state(self, pieces: Iterable[bytes]) -> None:
        for some in _split_into_requests(pieces, PIECES_MAX):
            await self._calls.call_any_node(
                pb.RestoreStateRequest(state=b"".join(some)), pb.RestoreStateResponse
            )

    async def _add_access_entries(
        self, entries: Sequence[AccessEntry], *, validate_only: bool = False
    ) -> None:
        for first in range(0, len(entries), ENTRIES_PER_CALL):
            some = entries[first : first + ENTRIES_PER_CALL]
            request = AlterAccessRequest(put=some, validate_only=validate_only)
            await self._calls.call_any_node(request, AlterAccessResponse, idempotent=validate_only)

    async def _create_topic(self, topic: PlannedTopic, *, validate_only: bool = False) -> None:
        if topic.topic_id:  # An interrupted restore has created it, maybe with other settings.
            if topic.chosen:
                change = admin.AlterTopicRequest(
                    name=topic.name, set=topic.chosen, validate_only=validate_only
                )
                await self._calls.call_any_node(change, admin.AlterTopicResponse)
            return
        request = admin.CreateTopicRequest(
            name=topic.name,
            partition_count=len(topic.saved.partitions),
            replication_factor=topic.replication_factor,
            config=topic.settings,
            validate_only=validate_only,
        )
        try:
            answer = await self._calls.call_any_node(
                request, admin.CreateTopicResponse, idempotent=validate_only
            )
        except ClientError as error:
            if error.retriable:
                raise
            advice = _ADVICE_BY_REASON.get(error.reason, "")
            raise CommandFailed(f"topic {topic.name} cannot be created: {error}{advice}") from error
        if not validate_only:
            topic.topic_id = answer.topic.topic_id

    async def _restore_partition_records(
        self, plan: RestorePlan, topic: PlannedTopic, number: int
    ) -> None:
        """Append the backed-up records that a partition does not have yet, at their original offsets.

        The offsets before the first backed-up record are filled with empty batches.
        """
        saved = topic.saved.topic
        bounds = saved.partitions[number]
        chunks = topic.saved.partitions[number].chunks
        names = dict.fromkeys((saved.name, topic.name))
        recorded = [each for name in names for each in self._erasures_by_topic.get(name, ())]
        erasures = erasures_for(recorded, plan.manifest, saved, number)
        what = f"records of partition {number} of topic {saved.name}"
        request = partial(pb.RestoreFramesRequest, topic_id=topic.topic_id, partition=number)

        async def send(message: pb.RestoreFramesRequest) -> int:
            return (
                await self._calls.call_leader(topic.name, message, pb.RestoreFramesResponse)
            ).end

        async def append(frames: Iterable[bytes]) -> None:
            for some in _split_into_requests(frames, FRAMES_MAX):
                reached = await send(request(frames=b"".join(some)))
                _, _, expected_end = read_size_and_offsets(some[-1], 0)
                if reached != expected_end:
                    where = f"partition {number} of topic {topic.name}"
                    raise CommandFailed(
                        f"{where} unexpectedly ends at offset {reached}; is another restore running?"
                    )

        end = await send(request())
        first = chunks[0].base if chunks else bounds.start
        has_holes = (
            bool(end and erasures) or sum(each.records for each in chunks) < bounds.end - first
        )
        await append(
            empty_batch_draft(min(BATCH_OFFSETS_MAX, first - base)).frame(base, 1)
            for base in range(end, first, BATCH_OFFSETS_MAX)
        )
        for chunk in chunks:
            if chunk.end > end:
                frames = await self._repository.read(chunk.part, what)
                sieve = partial(remove_records, frames, max(end, chunk.base), chunk.end, erasures)
                frames, erased = await self._calls.environment.offload(sieve)
                self.erased_records = self.erased_records + erased
                has_holes = has_holes or erased > 0
                await append(_each_frame(frames))
            self._progress.add(chunk.part.length, chunk.records, chunk.part.length)
        await send(request(finish=True, start=bounds.start, has_holes=has_holes))


def _each_frame(frames: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(frames):
        size_bytes, _, _ = read_size_and_offsets(frames, at)
        yield frames[at : at + size_bytes]
        at += size_bytes


def _split_into_requests(items: Iterable[bytes], count_max: int) -> Iterator[list[bytes]]:
    """Group encoded items into lists of at most `count_max` items and REQUEST_BYTES, one per request.

    An item that is larger than REQUEST_BYTES gets a list of its own.
    """
    some = list[bytes]()
    size_bytes = 0
    for item in items:
        if some and (len(some) == count_max or size_bytes + len(item) > REQUEST_BYTES):
            yield some
            some = []
            size_bytes = 0
        some.append(item)
        size_bytes += len(item)
    if some:
        yield some
