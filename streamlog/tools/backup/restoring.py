"""Restores a backup into a cluster.

`prepare` makes every check, and changes nothing. `run` then creates the topics with
`restore.in.progress`, fills them, stores the other state, and removes that setting last. Each step
continues from what the cluster has, so an interrupted restore is simply run again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from streamlog.backup.features import Feature, newest_feature
from streamlog.backup.frames import FRAMES_MAX, empty_draft
from streamlog.backup.restoring import PIECES_MAX
from streamlog.backup.v1 import backup_service_pb2 as pb
from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.backup.v1.state_pb2 import Erasure, State
from streamlog.client import ClientError
from streamlog.model.batch import read_place
from streamlog.model.cluster_version import version_needed
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import Reason
from streamlog.model.internal_topics import ERASURES, SESSIONS
from streamlog.model.settings.topic import RESTORE_IN_PROGRESS
from streamlog.storage.history.rewriter import SPAN_MAX
from streamlog.tools.backup.backlogs import needed_topics, saved_backlogs
from streamlog.tools.backup.calls import Calls, Cut
from streamlog.tools.backup.messaging import is_of_queue
from streamlog.tools.backup.plan import SOURCES, Choice, Plan, PlannedTopic, plan_restore
from streamlog.tools.backup.renumbering import pieces_of
from streamlog.tools.backup.repository import Damaged, Repository
from streamlog.tools.backup.sieving import erasures_for, sieved
from streamlog.tools.backup.tally import Tally
from streamlog.tools.backup.verifying import damaged_objects, missing_objects
from streamlog.tools.concurrency import for_each
from streamlog.v1 import admin_service_pb2 as admin
from streamlog.v1.access_service_pb2 import AccessEntry, AlterAccessRequest, AlterAccessResponse

PARTITIONS_AT_ONCE: Final = 8
REQUEST_BYTES: Final = 2 << 20
ENTRIES_PER_CALL: Final = 1_000
_ADVICE: Final = {
    Reason.INVALID_REPLICATION_FACTOR.name: "; --replication-factor overrides the saved one",
    Reason.INVALID_CONFIG.name: "; --set KEY=VALUE overrides a saved setting",
}


class Restorer:
    """Plans and runs one restore. The methods raise CommandFailed, StoreFailed or ClientError."""

    def __init__(self, calls: Calls, repository: Repository, tally: Tally) -> None:
        self._calls, self._repository, self._tally = calls, repository, tally
        self._erasures: dict[str, list[Erasure]] = {}
        self.erased_records = 0
        """The number of records that were left out so far, because their keys have been erased."""

    async def prepare(
        self, manifest: Manifest, choice: Choice, *, verify: bool = True, erase: bool = True
    ) -> Plan:
        """Return the plan, after checking that the cluster accepts it and that its data is intact.

        Without `verify`, the data only has to be present. Without `erase`, erased records come back.
        """
        repository, saved = self._repository, State()
        target = await self._calls.cut(["*"], {})
        wanted = [SOURCES[kind] for kind in choice.kinds]
        if "messaging" in choice.kinds:
            wanted.append(SESSIONS)
        if not choice.ignores_schemas:
            wanted.append(SOURCES["schemas"])
        for source, state in sorted(manifest.states.items()):
            if source.partition("/")[0] in wanted:
                saved.MergeFrom(await repository.state(state.pages, f"the state of {source}"))
        plan = plan_restore(manifest, saved, target, choice)
        if feature := newest_feature(plan.state):
            await self._check_version(feature)
        for topic in plan.topics:
            await self._create(topic, validate_only=True)
        await self._add_access(plan.state.access[:ENTRIES_PER_CALL], validate_only=True)
        if erase:
            await self._learn_erasures(plan, target, choice)
        needed = Manifest(topics=[each.saved for each in plan.topics])
        needed.topics.extend(needed_topics(manifest, plan.state))
        check = partial(damaged_objects, tally=self._tally) if verify else missing_objects
        for problem in await check(repository, needed):
            raise problem
        return plan

    async def _check_version(self, feature: Feature) -> None:
        cluster = await self._calls.at_any(
            admin.DescribeClusterRequest(), admin.DescribeClusterResponse
        )
        if cluster.cluster_version < feature.version:
            why = version_needed(feature.name, feature.version, cluster.cluster_version)
            raise CommandFailed(
                f"nothing was restored, because {why}, or add --without {feature.kind}"
            )

    async def _learn_erasures(self, plan: Plan, target: Cut, choice: Choice) -> None:
        """Load the erasures that the newest backup and the cluster know, so that `run` applies them."""
        numbers = await self._repository.numbers()
        newest = await self._repository.newest_intact(numbers) or plan.manifest
        if newest.number < numbers[-1] or plan.manifest.number < newest.erasures_known_since:
            plan.notes.append(
                "some erasures since this backup may not be known, so repeat them all"
            )
        try:
            state = await self._repository.state(newest.erasures, "a list of erasures")
        except Damaged as error:
            raise Damaged(f"{error}, which --without erasures does not need") from None
        present = target.state(f"{ERASURES}/0").erasures
        for each in (*state.erasures, *present):
            each.ClearField("number")
            self._erasures.setdefault(each.topic, []).append(each)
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

    async def run(self, plan: Plan) -> None:
        """Carry out the plan."""
        self._tally.begin("creating topics")
        # ACLs must protect the records from the start, and quotas must not slow the restore down.
        await self._add_access([each for each in plan.state.access if not each.HasField("quota")])
        for topic in plan.topics:
            await self._create(topic)
        partitions = [
            (topic, number)
            for topic in plan.topics
            for number in range(len(topic.saved.partitions))
        ]
        chunks = (
            each for topic, number in partitions for each in topic.saved.partitions[number].chunks
        )
        self._tally.begin("restoring", sum(each.part.length for each in chunks))
        await for_each(
            range(len(partitions)),
            lambda index: self._fill(plan, *partitions[index]),
            PARTITIONS_AT_ONCE,
        )

        self._tally.begin("restoring offsets, queues and schemas")
        ids = plan.present_ids | {each.saved.topic.topic_id: each.topic_id for each in plan.topics}
        pieces = (each.SerializeToString(deterministic=True) for each in pieces_of(plan.state, ids))
        await self._store(pieces)
        async with saved_backlogs(
            self._repository, needed_topics(plan.manifest, plan.state)
        ) as log:
            hub = (State(hub=[log.filled(each)]) for each in plan.state.hub)
            await self._store(each.SerializeToString(deterministic=True) for each in hub)
        await self._add_access([each for each in plan.state.access if each.HasField("quota")])
        # Stored queues begin to work now, and may forward messages to the other topics.
        for topic in sorted(plan.topics, key=lambda each: is_of_queue(each.saved.topic)):
            # The backup may have become too old for the retention during an interruption.
            retention = {key: text for key, text in topic.settings.items() if key == "retention.ms"}
            request = admin.AlterTopicRequest(
                name=topic.name, set=retention, unset=[RESTORE_IN_PROGRESS]
            )
            await self._calls.at_any(request, admin.AlterTopicResponse)

    async def _store(self, pieces: Iterable[bytes]) -> None:
        for some in _requests(pieces, PIECES_MAX):
            await self._calls.at_any(
                pb.RestoreStateRequest(state=b"".join(some)), pb.RestoreStateResponse
            )

    async def _add_access(
        self, entries: Sequence[AccessEntry], *, validate_only: bool = False
    ) -> None:
        for first in range(0, len(entries), ENTRIES_PER_CALL):
            some = entries[first : first + ENTRIES_PER_CALL]
            request = AlterAccessRequest(put=some, validate_only=validate_only)
            await self._calls.at_any(request, AlterAccessResponse, idempotent=validate_only)

    async def _create(self, topic: PlannedTopic, *, validate_only: bool = False) -> None:
        if topic.topic_id:  # An interrupted restore has created it, maybe with other settings.
            if topic.chosen:
                change = admin.AlterTopicRequest(
                    name=topic.name, set=topic.chosen, validate_only=validate_only
                )
                await self._calls.at_any(change, admin.AlterTopicResponse)
            return
        request = admin.CreateTopicRequest(
            name=topic.name,
            partition_count=len(topic.saved.partitions),
            replication_factor=topic.replication_factor,
            config=topic.settings,
            validate_only=validate_only,
        )
        try:
            answer = await self._calls.at_any(
                request, admin.CreateTopicResponse, idempotent=validate_only
            )
        except ClientError as error:
            if error.retriable:
                raise
            advice = _ADVICE.get(error.reason, "")
            raise CommandFailed(f"topic {topic.name} cannot be created: {error}{advice}") from error
        if not validate_only:
            topic.topic_id = answer.topic.topic_id

    async def _fill(self, plan: Plan, topic: PlannedTopic, number: int) -> None:
        """Append the saved records that a partition lacks. Empty batches fill the offsets below them."""
        saved = topic.saved.topic
        bounds, chunks = saved.partitions[number], topic.saved.partitions[number].chunks
        names = dict.fromkeys((saved.name, topic.name))
        recorded = [each for name in names for each in self._erasures.get(name, ())]
        erasures = erasures_for(recorded, plan.manifest, saved, number)
        what = f"records of partition {number} of topic {saved.name}"
        request = partial(pb.RestoreFramesRequest, topic_id=topic.topic_id, partition=number)

        async def send(message: pb.RestoreFramesRequest) -> int:
            return (await self._calls.at_leader(topic.name, message, pb.RestoreFramesResponse)).end

        async def append(frames: Iterable[bytes]) -> None:
            for some in _requests(frames, FRAMES_MAX):
                reached = await send(request(frames=b"".join(some)))
                _, _, expected_end = read_place(some[-1], 0)
                if reached != expected_end:
                    where = f"partition {number} of topic {topic.name}"
                    raise CommandFailed(
                        f"{where} unexpectedly ends at offset {reached}; is another restore running?"
                    )

        end, first = await send(request()), chunks[0].base if chunks else bounds.start
        has_holes = (
            bool(end and erasures) or sum(each.records for each in chunks) < bounds.end - first
        )
        await append(
            empty_draft(min(SPAN_MAX, first - base)).frame(base, 1)
            for base in range(end, first, SPAN_MAX)
        )
        for chunk in chunks:
            if chunk.end > end:
                frames = await self._repository.read(chunk.part, what)
                sieve = partial(sieved, frames, max(end, chunk.base), chunk.end, erasures)
                frames, erased = await self._calls.environment.offload(sieve)
                self.erased_records, has_holes = (
                    self.erased_records + erased,
                    has_holes or erased > 0,
                )
                await append(_each_frame(frames))
            self._tally.add(chunk.part.length, chunk.records, chunk.part.length)
        await send(request(finish=True, start=bounds.start, has_holes=has_holes))


def _each_frame(frames: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(frames):
        size_bytes, _, _ = read_place(frames, at)
        yield frames[at : at + size_bytes]
        at += size_bytes


def _requests(items: Iterable[bytes], count_max: int) -> Iterator[list[bytes]]:
    """Divide items among requests. An item that is larger than REQUEST_BYTES is sent alone."""
    some, size_bytes = list[bytes](), 0
    for item in items:
        if some and (len(some) == count_max or size_bytes + len(item) > REQUEST_BYTES):
            yield some
            some, size_bytes = [], 0
        some.append(item)
        size_bytes += len(item)
    if some:
        yield some
