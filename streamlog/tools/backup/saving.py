"""Makes backups. Each continues the one before it, and can be restored on its own.

A backup takes a cut and copies every partition up to it. If the cluster has meanwhile removed
something that the cut needs, it takes a later cut and continues. Each round has less left to copy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from copy import deepcopy
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from streamlog.backup.v1.manifest_pb2 import Manifest, SavedPartition, SavedState, SavedTopic
from streamlog.backup.v1.state_pb2 import Erasure, State, Topic
from streamlog.client import TopicUnknown
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import ERASURES_TOPIC, MAILBOXES_TOPIC
from streamlog.model.settings.topic import RESTORE_IN_PROGRESS, TopicConfig
from streamlog.tools.backup.calls import BackupClient, Cut
from streamlog.tools.backup.messaging import CATALOG_SOURCE, is_stored_queue_topic
from streamlog.tools.backup.mqtt_counts import count_mqtt_state, is_hub_source, lacks_mqtt_counts
from streamlog.tools.backup.partition_copy import PartitionBackup, reusable_chunks
from streamlog.tools.backup.progress import BackupProgress
from streamlog.tools.backup.queue_hold import QueueHold, hold_queues
from streamlog.tools.backup.repository import (
    FORMAT_VERSION,
    UNFINISHED,
    BackupDamaged,
    BackupDataWriter,
    BackupRepository,
)
from streamlog.tools.backup.verifying import find_missing_objects
from streamlog.tools.concurrency import map_concurrently

COPY_ATTEMPTS_MAX: Final = 12
STRICT_COPY_ATTEMPTS: Final = 3
"""The number of copy attempts in which a backup starts over if a broker queue is deleted meanwhile.

Each attempt takes a newer snapshot of the cluster. In later attempts, a stored queue that is
deleted during the copy is saved as an empty one.
"""
PARTITIONS_AT_ONCE: Final = 8
PROGRESS_SAVE_INTERVAL_S: Final = 30.0
"""How often a long backup stores its progress, from which an interrupted one continues."""
ERASURE_PARTS_MAX: Final = 16
_ERASURES_SOURCE: Final = f"{ERASURES_TOPIC}/0"


class SavedBackup(NamedTuple):
    """A new backup, and the number of bytes that it has added to the store."""

    manifest: Manifest
    written_bytes: int


class BackupSaver:
    """Makes backups of one cluster at one location. The caller must hold the location's lock.

    The methods raise CommandFailed, StoreFailed or ClientError, and may be called again after an error.
    """

    def __init__(
        self,
        calls: BackupClient,
        repository: BackupRepository,
        excluded: Sequence[str],
        progress: BackupProgress,
        note: Callable[[str], None],
    ) -> None:
        self._calls = calls
        self._repository = repository
        self._excluded_topic_patterns = excluded
        self._progress = progress
        self._notify_user = note
        self._last_manifest: Manifest | None = None
        """The manifest of the last backup that this saver made, or None if a later attempt has failed.

        It is also None before the first backup.
        """
        self._may_have_partial_manifest = True

    async def save(self, *, full: bool = False, interim: bool = False) -> SavedBackup:
        """Make a backup. With `full`, it shares no data with the earlier ones."""
        last_manifest = self._last_manifest
        self._last_manifest = None
        backup_number, manifest = (
            (last_manifest.number + 1, last_manifest)
            if last_manifest and not full
            else await self._find_base_manifest(full=full)
        )
        writer = BackupDataWriter(self._repository.store, backup_number, self._calls.environment)
        try:
            async with hold_queues(self._calls) as hold:
                manifest = await self._copy_cluster(backup_number, manifest, writer, hold)
            await writer.flush()
        except Exception:
            await (
                writer.discard_unreferenced()
            )  # Otherwise each attempt would leave less room for the next.
            raise
        manifest.is_interim = interim
        await self._repository.commit_manifest(manifest)
        if self._may_have_partial_manifest:
            await self._repository.store.delete(UNFINISHED)
        self._last_manifest = manifest
        self._may_have_partial_manifest = False
        return SavedBackup(manifest, writer.size_bytes)

    async def _copy_cluster(
        self, backup_number: int, manifest: Manifest, writer: BackupDataWriter, hold: QueueHold
    ) -> Manifest:
        """Take a snapshot of the cluster, copy the partitions up to it, and return the manifest.

        If retention or compaction removes needed records meanwhile, continue with a newer snapshot.
        """
        for attempt_index in range(COPY_ATTEMPTS_MAX):
            self._progress.begin_phase("choosing a consistent moment")
            known_versions = {
                source: state.version
                for source, state in manifest.states.items()
                # A state without counts is fetched again, to count it.
                if not lacks_mqtt_counts(source, state)
            }
            cut = await self._calls.take_cut(
                self._excluded_topic_patterns, known_versions, hold.hold_id
            )
            hold.has_begun = CATALOG_SOURCE in cut.versions
            manifest = await self._begin_manifest(cut, backup_number, manifest, writer)
            hold.is_needed = any(
                is_stored_queue_topic(saved_topic.topic)
                or saved_topic.topic.name == MAILBOXES_TOPIC
                for saved_topic in manifest.topics
            )
            if not (
                topics_missing_records := await self._copy_partitions(
                    manifest, writer, is_exact=attempt_index < STRICT_COPY_ATTEMPTS
                )
            ):
                return manifest
        raise CommandFailed(
            f"retention or compaction removed records of topic {topics_missing_records[0]} faster than they could"
            f" be saved, {COPY_ATTEMPTS_MAX} times in a row; raise its retention, min.compaction.lag.ms or"
            " delete.retention.ms, or leave it out with --exclude"
        )

    async def _find_base_manifest(self, *, full: bool) -> tuple[int, Manifest]:
        """Return the next backup's number, and the earlier manifest whose data it can reuse."""
        repository = self._repository
        backup_numbers = await self._repository.backup_numbers()
        backup_number = max(backup_numbers, default=0) + 1
        if full:
            base_manifest = await repository.newest_intact_manifest(backup_numbers) or Manifest()
            base_manifest.ClearField("topics")
            base_manifest.ClearField("states")
            return backup_number, base_manifest
        if (
            partial_manifest := await repository.read_partial_manifest(backup_number)
        ) and not await find_missing_objects(repository, partial_manifest):
            self._notify_user("continuing an interrupted backup")
            return backup_number, partial_manifest
        try:
            base_manifest = (
                await repository.read_manifest(backup_number - 1) if backup_numbers else Manifest()
            )
            for problem in await find_missing_objects(repository, base_manifest):
                raise problem
        except BackupDamaged as error:
            advice = "a new backup would depend on it, so make one with --full"
            raise BackupDamaged(f"{error}; {advice}") from None
        return backup_number, base_manifest

    async def _begin_manifest(
        self, cut: Cut, backup_number: int, base_manifest: Manifest, writer: BackupDataWriter
    ) -> Manifest:
        """Store the snapshot's state, and return a new manifest that reuses the data of `base_manifest`."""
        if base_manifest.cluster_id not in ("", cut.cluster_id):
            raise CommandFailed(
                f"{self._repository.location} has the backups of cluster {base_manifest.cluster_id}, and this is"
                f" cluster {cut.cluster_id}; give each cluster its own folder or prefix"
            )
        manifest = Manifest(
            format_version=FORMAT_VERSION,
            number=backup_number,
            cluster_id=cut.cluster_id,
            cut_id=cut.cut_id,
            taken_at_ms=cut.taken_at_ms,
            erasures=base_manifest.erasures,
            erasures_known_since=base_manifest.erasures_known_since,
        )
        for source, version in cut.versions.items():
            state = (
                SavedState(version=version) if source in cut.pages else base_manifest.states[source]
            )
            for page in () if source in ("topics", _ERASURES_SOURCE) else cut.pages.get(source, ()):
                state.pages.extend([await writer.add_state(page)] if page else [])
            if source in cut.pages and is_hub_source(source):
                state.mqtt_counts.CopyFrom(
                    count_mqtt_state(map(State.FromString, cut.pages[source]))
                )
            manifest.states[source].CopyFrom(state)
        previous_topics_by_id = {
            saved_topic.topic.topic_id: saved_topic for saved_topic in base_manifest.topics
        }
        if _ERASURES_SOURCE in cut.pages and not await self._add_erasures(
            cut, manifest, writer, rewrites_all=not base_manifest.states
        ):
            manifest.erasures_known_since = backup_number
            previous_topics_by_id = {}
        topics = cut.state("topics").topics
        for pattern in self._excluded_topic_patterns:
            if not any(fnmatchcase(topic.name, pattern) for topic in topics):
                self._notify_user(f"--exclude {pattern!r} matches no topic")
        for topic in topics:
            if topic.partitions:
                manifest.topics.append(
                    _with_reusable_chunks(
                        topic, previous_topics_by_id.get(topic.topic_id, SavedTopic())
                    )
                )
            elif RESTORE_IN_PROGRESS in topic.settings:
                self._notify_user(f"topic {topic.name} is left out, because it is being restored")
        return manifest

    async def _add_erasures(
        self, cut: Cut, manifest: Manifest, writer: BackupDataWriter, *, rewrites_all: bool
    ) -> bool:
        """Store the cluster's key erasures that the manifest does not list yet.

        Return False if the list has a gap, because some earlier erasures are no longer known.
        """
        await writer.flush()
        saved_erasures: list[Erasure] = []
        has_all_earlier_erasures = True
        cluster_erasures = cut.state(_ERASURES_SOURCE).erasures
        for part in manifest.erasures:
            try:
                saved_erasures += (
                    await self._repository.state([part], "a list of erasures")
                ).erasures
            except BackupDamaged as error:
                self._notify_user(str(error))
                has_all_earlier_erasures = (
                    bool(cluster_erasures) and cluster_erasures[0].number == 1
                )
                rewrites_all = True
        # A forced recovery can make the cluster use a number twice.
        saved_keys = {(erasure.number, erasure.ordered_at_ms) for erasure in saved_erasures}
        erasures_to_write = [
            erasure
            for erasure in cluster_erasures
            if (erasure.number, erasure.ordered_at_ms) not in saved_keys
        ]
        is_contiguous = not erasures_to_write or erasures_to_write[0].number <= 1 + max(
            (erasure.number for erasure in saved_erasures), default=0
        )
        if rewrites_all or len(manifest.erasures) >= ERASURE_PARTS_MAX:
            manifest.ClearField("erasures")
            erasures_to_write = saved_erasures + erasures_to_write
        if erasures_to_write:
            manifest.erasures.append(
                await writer.add_state(
                    State(erasures=erasures_to_write).SerializeToString(deterministic=True)
                )
            )
        return has_all_earlier_erasures and is_contiguous

    async def _copy_partitions(
        self, manifest: Manifest, writer: BackupDataWriter, *, is_exact: bool
    ) -> list[str]:
        """Copy the partitions' records to the store, and list the copies in the manifest.

        Return the topics that lost needed records meanwhile, and so need a newer snapshot.
        """
        partition_backups = [
            partition_backup
            for saved_topic in manifest.topics
            for partition_id, partition in enumerate(saved_topic.partitions)
            if (
                partition_backup := PartitionBackup(saved_topic.topic, partition_id, partition)
            ).offsets_left
        ]
        self._progress.begin_phase("copying", sum(copy.offsets_left for copy in partition_backups))
        deleted_topics: set[str] = set()

        async def run(copy: PartitionBackup) -> bool:
            try:
                return await copy.run(self._calls, writer, self._progress.add)
            except TopicUnknown:
                if not is_exact and is_stored_queue_topic(copy.topic):
                    deleted_topics.add(copy.topic.name)
                return copy.topic.name in deleted_topics

        copy_task = asyncio.create_task(
            map_concurrently(partition_backups, run, PARTITIONS_AT_ONCE)
        )
        try:
            while not (await asyncio.wait([copy_task], timeout=PROGRESS_SAVE_INTERVAL_S))[0]:
                partial_manifest = deepcopy(manifest)
                self._may_have_partial_manifest = True
                await writer.flush()
                writer.keep()
                await self._repository.save_partial_manifest(partial_manifest)
        finally:
            copy_task.cancel()
            await asyncio.gather(copy_task, return_exceptions=True)
        for index in reversed(range(len(manifest.topics))):
            if manifest.topics[index].topic.name in deleted_topics:
                del manifest.topics[index]
        return [
            copy.topic.name for copy, is_complete in copy_task.result().items() if not is_complete
        ]


def _with_reusable_chunks(topic: Topic, previous_topic: SavedTopic) -> SavedTopic:
    """Return a topic's entry for a new manifest, with the reusable chunks of its previous entry."""
    is_compacted = TopicConfig.from_stored(topic.settings).is_compacted
    partitions_with_bounds = zip(
        previous_topic.partitions, previous_topic.topic.partitions, topic.partitions, strict=False
    )
    partitions = [
        reusable_chunks(*partition_and_bounds, compacts=is_compacted)
        for partition_and_bounds in partitions_with_bounds
    ]
    added_partitions = [SavedPartition()] * (len(topic.partitions) - len(partitions))
    return SavedTopic(topic=topic, partitions=partitions + added_partitions)
