"""Decides what a restore does, and refuses one that conflicts with the cluster. It does no I/O.

A restore only adds. It never changes a topic, a queue, a user or a schema that the cluster has.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Final

from streamlog.backup.v1.manifest_pb2 import Manifest, SavedTopic
from streamlog.backup.v1.state_pb2 import State
from streamlog.cluster.metadata.stored_access import entries_from_proto
from streamlog.messaging.catalog.state import decode_entry
from streamlog.messaging.hub.backup import RESTORED_GUEST_KEY, merge_hub_backups
from streamlog.messaging.v1.saved_pb2 import SavedPiece
from streamlog.model import internal_topics
from streamlog.model.access.entries import OIDC_PREFIX
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.model.messaging.names import FORWARDER_PREFIX
from streamlog.model.purposes import without_inferable_purpose
from streamlog.model.settings.kafka_topic import DECLARED_KEY_PREFIX
from streamlog.model.settings.topic import RESTORE_ID, RESTORE_IN_PROGRESS, UNLIMITED, TopicConfig
from streamlog.model.text import format_duration, join_first_few
from streamlog.queues.core.definition import bound_topics, referenced_topics
from streamlog.queues.v1.queues_pb2 import QueueChange
from streamlog.registry.decisions import describe_restore_conflict
from streamlog.registry.state import RegistryMachine
from streamlog.registry.v1.registry_pb2 import RegistrySnapshot
from streamlog.tools.backup.calls import Cut
from streamlog.tools.backup.messaging import (
    CATALOG_SOURCE,
    SavedMessagingCatalog,
    is_stored_queue_topic,
)

SOURCES_BY_KIND: Final = {
    "groups": internal_topics.CONSUMER_OFFSETS_TOPIC,
    "queues": internal_topics.QUEUES_TOPIC,
    "scheduled": internal_topics.SCHEDULES_TOPIC,
    "schemas": internal_topics.SCHEMAS_TOPIC,
    "access": "access",
    "messaging": internal_topics.MESSAGING_TOPIC,
}
"""The kinds of state that a restore can include, each with the name of its sources in a cut."""
RETENTION_SHARE: Final = 0.1
"""Retention by age is switched off if the backup is older than this share of a topic's retention.ms."""


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The options of a restore: which parts of a backup to restore, and with which changes."""

    topics: Sequence[str] = ()
    """Names or shell patterns. If there are none, all topics are restored."""
    excluded: Sequence[str] = ()
    new_name: str = ""
    kinds: Collection[str] = tuple(SOURCES_BY_KIND)
    replication_factor: int | None = None
    keep_retention: bool = False
    settings: Mapping[str, str] = field(default_factory=dict)
    """The settings that replace the saved ones in every restored topic."""
    ignores_schemas: bool = False
    """Whether the user accepts that the records' schema ids may name other schemas in this cluster."""

    def includes_topic(self, topic: str) -> bool:
        """Return whether a topic matches the patterns to restore, and none of the excluded patterns."""
        is_named = any(fnmatchcase(topic, each) for each in self.topics or "*")
        return is_named and not any(fnmatchcase(topic, each) for each in self.excluded)


@dataclass(slots=True)
class PlannedTopic:
    """A topic that a restore will create and fill with the backed-up records."""

    saved: SavedTopic
    name: str
    settings: dict[str, str]
    replication_factor: int
    topic_id: int
    """The topic's id in the cluster, or 0 until the topic has been created."""
    chosen: Mapping[str, str]
    """The settings that the user gave, which a resumed restore applies again."""


@dataclass(slots=True)
class RestorePlan:
    """Everything that a restore adds to a cluster."""

    manifest: Manifest
    topics: list[PlannedTopic] = field(default_factory=list)
    state: State = field(default_factory=State)
    """The state to restore besides the records. It still has the backup's topic ids."""
    existing_topic_ids: dict[int, int] = field(default_factory=dict)
    """The ids in the cluster of the backup's topics that need no restoring, by their saved ids."""
    notes: list[str] = field(default_factory=list)

    @property
    def is_resumed(self) -> bool:
        """Whether the plan continues an interrupted restore. Read this only before the plan is run."""
        return any(each.topic_id for each in self.topics)


def plan_restore(
    manifest: Manifest, saved: State, target: Cut, choice: RestoreOptions
) -> RestorePlan:
    """Decide which topics and state to restore into the `target` cluster. Raises CommandFailed.

    `saved` is the backed-up state that the user chose, such as consumer groups and queues, plus the
    schemas.
    """
    plan = RestorePlan(manifest)
    present = target.state(*target.versions)
    catalog = SavedMessagingCatalog(manifest, saved)
    leftovers = set[str]()
    queues = list(saved.queues)
    if "messaging" in choice.kinds and CATALOG_SOURCE in manifest.states:
        leftovers = catalog.topics_of_deleted_queues()
        queues = [each for each in queues if not catalog.is_orphaned_queue(each)]
    _plan_topics(plan, present, target, choice, leftovers, catalog.topics_of_unused_queues)
    _plan_groups(plan, saved, present)
    _plan_queues(plan, queues, present, leftovers)
    _plan_messaging(plan, catalog, present, choice)
    ids = {each.saved.topic.topic_id for each in plan.topics}
    plan.state.scheduled.extend(each for each in saved.scheduled if each.topic_id in ids)
    _plan_schemas(plan, saved, present, restores="schemas" in choice.kinds)
    _plan_access(plan, saved, present)
    users = {"", *(each.user.name for each in (*present.access, *plan.state.access))}
    _check_queue_owners_exist(plan, users)
    if not choice.topics:
        _plan_mqtt_state(plan, saved, present, users)
    return plan


def _plan_topics(
    plan: RestorePlan,
    present: State,
    target: Cut,
    choice: RestoreOptions,
    leftovers: set[str],
    unused: set[str],
) -> None:
    manifest = plan.manifest
    existing = {each.name: each for each in present.topics}
    restore_id = str(manifest.cut_id % 2**53 + 1)
    for each in (saved.topic for saved in manifest.topics):
        if (found := existing.get(each.name)) is not None and (
            (target.cluster_id, found.topic_id) == (manifest.cluster_id, each.topic_id)
            or found.settings.get(RESTORE_ID) == restore_id
        ):
            plan.existing_topic_ids[each.topic_id] = found.topic_id
    in_the_way = []
    finished = []
    for saved in _choose_topics(manifest, choice, unused):
        if saved.topic.name in leftovers:
            plan.notes.append(
                f"topic {saved.topic.name} is left out, because its queue had been deleted"
            )
            continue
        found = existing.get(name := choice.new_name or saved.topic.name)
        # A copy under another name must not be continued with the records of another topic.
        own_id = (
            str((manifest.cut_id + saved.topic.topic_id) % 2**53 + 1)
            if choice.new_name
            else restore_id
        )
        if found is not None and found.settings.get(RESTORE_ID) != own_id:
            in_the_way.append(name)
        elif found is not None and RESTORE_IN_PROGRESS not in found.settings:
            finished.append(name)
        else:
            settings = _restored_settings(saved, choice) | {
                RESTORE_ID: own_id,
                RESTORE_IN_PROGRESS: "true",
            }
            factor = choice.replication_factor or saved.topic.replication_factor
            plan.topics.append(
                PlannedTopic(
                    saved, name, settings, factor, found.topic_id if found else 0, choice.settings
                )
            )
    if taken := in_the_way + ([] if plan.is_resumed else finished):
        advice = "delete it, leave it out with --exclude, or restore one topic under another name with --as"
        if all(is_stored_queue_topic(existing[name]) for name in taken):
            advice = "stop the applications that declare its queue and delete that queue, or leave the topic out with --exclude"
        if any(RESTORE_IN_PROGRESS in existing[name].settings for name in taken):
            advice = "an interrupted restore of another backup has left it, so name that one with --backup, or delete it"
        raise _restore_refused_error(
            f"the cluster already has the topic {join_first_few(taken)}", advice
        )
    if not choice.keep_retention and "retention.ms" not in choice.settings:
        _lift_retention_if_backup_is_old(plan, target.taken_at_ms - manifest.taken_at_ms)


def _restored_settings(saved: SavedTopic, choice: RestoreOptions) -> dict[str, str]:
    """Return a topic's saved settings with the user's overrides applied.

    If a Kafka client had declared its own value for an overridden setting, that saved declaration is
    dropped, because it would undo the override.
    """
    kept = {
        key: text
        for key, text in saved.topic.settings.items()
        if key.removeprefix(DECLARED_KEY_PREFIX) not in choice.settings
    }
    name = saved.topic.name
    chosen = choice.settings
    return without_inferable_purpose(name, {**kept, **chosen})


def _choose_topics(
    manifest: Manifest, choice: RestoreOptions, unused: set[str]
) -> list[SavedTopic]:
    topics = [
        each for each in manifest.topics if each.topic.name != internal_topics.MAILBOXES_TOPIC
    ]
    names = [each.topic.name for each in topics]
    for pattern in (*choice.topics, *choice.excluded):
        if not any(fnmatchcase(name, pattern) for name in (*names, *unused)):
            advice = f"it has {join_first_few(names) or 'no topics'}, and --backup chooses an earlier backup"
            raise _restore_refused_error(
                f"backup {manifest.number} has no topic {pattern!r}", advice
            )
    chosen = [each for each in topics if choice.includes_topic(each.topic.name)]
    if choice.new_name and len(chosen) != 1:
        raise _restore_refused_error(
            f"--as renames one topic, and {len(chosen)} were chosen", "give one --topic"
        )
    return chosen


def _lift_retention_if_backup_is_old(plan: RestorePlan, age_ms: int) -> None:
    """Give unlimited retention to the planned topics whose restored records would soon expire."""
    for topic in plan.topics:
        retention_ms = TopicConfig.from_stored(topic.settings).effective_retention_ms
        if retention_ms != UNLIMITED and age_ms > RETENTION_SHARE * retention_ms:
            topic.settings["retention.ms"] = str(UNLIMITED)
            plan.notes.append(
                f"topic {topic.name} gets unlimited retention, because the backup is {format_duration(age_ms)}"
                " old and restored records would expire at once; to undo that, run 'streamlog topic"
                f" alter {topic.name} --set retention.ms={retention_ms}'"
            )


def _plan_groups(plan: RestorePlan, saved: State, present: State) -> None:
    ids = {each.saved.topic.topic_id for each in plan.topics}
    for group in saved.groups:
        if offsets := [each for each in group.offsets if each.topic_id in ids]:
            plan.state.groups.add(name=group.name, creator=group.creator, offsets=offsets)
    active = {each.name for each in present.groups if each.has_members}
    if busy := sorted(active.intersection(each.name for each in plan.state.groups)):
        why = f"the consumer group {join_first_few(busy)} has members, which would overwrite the restored offsets"
        raise _restore_refused_error(why, "stop its consumers, or add --without groups")


def _plan_queues(
    plan: RestorePlan, saved: Sequence[QueueChange], present: State, leftovers: set[str]
) -> None:
    restored = {each.name for each in plan.topics}
    absent = {
        each.topic.name
        for each in plan.manifest.topics
        if each.topic.topic_id not in plan.existing_topic_ids
    } - restored
    in_backup = {each.topic.name for each in plan.manifest.topics} - leftovers
    existing = {each.head.name: each.head.queue_id for each in present.queues}
    for queue in saved:
        name = queue.head.name
        reads = bound_topics(queue.definition)
        queue_id = queue.head.queue_id ^ plan.manifest.cut_id  # Old receipts must not be accepted.
        is_stored = plan.is_resumed and existing.get(name) == queue_id
        # A queue whose topics were excluded or deleted comes back only with the whole cluster.
        is_wanted = not restored.isdisjoint(reads) or (
            restored == in_backup and name not in existing
        )
        if is_stored or not is_wanted:
            continue
        if name in existing:
            advice = "delete it to get its saved state back, or add --without queues to let the present queue deliver all restored records"
            if f".{FORWARDER_PREFIX}" in name:
                advice = "it feeds an exchange from the topic, so remove that binding first"
            raise _restore_refused_error(f"the cluster already has the queue {name}", advice)
        if lacking := sorted(absent.intersection(referenced_topics(queue.definition))):
            why = f"the queue {name} also needs the topic {join_first_few(lacking)}"
            raise _restore_refused_error(why, "restore that too, or add --without queues")
        plan.state.queues.append(queue)
        plan.state.queues[-1].head.queue_id = queue_id


def _plan_messaging(
    plan: RestorePlan, catalog: SavedMessagingCatalog, present: State, choice: RestoreOptions
) -> None:
    restored = {each.name for each in plan.topics} | set(
        filter(choice.includes_topic, catalog.topics_of_unused_queues)
    )
    try:
        plan.state.messaging.extend(
            catalog.entries_to_declare(restored, present, is_whole=not choice.topics)
        )
    except StreamlogError as error:
        why = f"the saved exchanges and queues do not fit those of the cluster ({error.message})"
        raise _restore_refused_error(
            why, "delete what is in the way, or add --without messaging"
        ) from None


def _check_queue_owners_exist(plan: RestorePlan, users: set[str]) -> None:
    """Raise CommandFailed if a restored queue would be deleted because its owner does not exist."""
    entries = map(decode_entry, plan.state.messaging)
    owners = {
        each.owner
        for each in entries
        if isinstance(each, CatalogQueue) and each.is_deleted_with_owner
    }
    if unknown := sorted(each for each in owners - users if not each.startswith(OIDC_PREFIX)):
        why = f"the cluster lacks the user {join_first_few(unknown)}, who has subscriptions or delayed messages"
        raise _restore_refused_error(why, "create or restore the user, or add --without messaging")


def _plan_mqtt_state(plan: RestorePlan, saved: State, present: State, users: set[str]) -> None:
    """Add the MQTT sessions and retained messages that the cluster lacks."""

    def key_of(piece: SavedPiece) -> tuple[str, ...]:
        if piece.HasField("session"):
            return piece.session.vhost, piece.session.user, piece.session.client_id
        return piece.retained.vhost, piece.retained.key

    # A restored session is sent again, as an interruption may have cost its shared subscriptions.
    existing = {
        key_of(e)
        for e in merge_hub_backups(present.hub)
        if e.session.guest_key != RESTORED_GUEST_KEY
    }
    unknown = set[str]()
    for piece in merge_hub_backups(saved.hub):
        if (user := piece.session.user) not in users and not user.startswith(OIDC_PREFIX):
            unknown.add(user)
        elif piece.HasField("chunk") or key_of(piece) not in existing:
            plan.state.hub.append(piece)
        elif piece.copies:  # The hub knows which of these an interrupted restore has left out.
            plan.state.hub.add(message=piece.message, number=piece.number, copies=piece.copies)
    if any(each.HasField("session") for each in plan.state.hub):
        plan.notes.append(
            "an MQTT client resumes its session only as the same user, or again without a login, so"
            " this cluster must be secured in the same way as the saved one"
        )
    backlogs = Counter[tuple[str, ...]]()
    for piece in plan.state.hub:
        for copy in piece.copies:
            backlogs[tuple(copy.mailbox)] += piece.chunk.size_bytes + len(piece.message.record)
    if backlogs:
        plan.notes.append(
            f"the largest MQTT backlog has {max(backlogs.values()):,} bytes, and the restore stops"
            " if that exceeds mqtt.backlog.max.bytes of this cluster, which is 4 GiB by default"
        )
    if unknown:
        plan.notes.append(
            f"the MQTT sessions of {join_first_few(sorted(unknown))} are left out, because the cluster has"
            " no such user"
        )


def _plan_schemas(plan: RestorePlan, saved: State, present: State, *, restores: bool) -> None:
    """Add the backup's schemas to the plan or, without `restores`, check that the cluster has them.

    Records refer to schemas by id, and are not inspected. A topic is assumed to need the schemas of its
    subjects TOPIC-key and TOPIC-value.
    """
    registry = RegistryMachine().restore(
        b"".join(each.SerializeToString() for each in present.schemas)
    )
    subjects = {
        f"{each.saved.topic.name}-{part}" for each in plan.topics for part in ("key", "value")
    }
    versions = (each.version for piece in saved.schemas for each in piece.versions)
    used = {each.schema_id: each.subject for each in versions if each.subject in subjects}
    schemas = (each for piece in saved.schemas for each in piece.schemas)
    needed = RegistrySnapshot(schemas=[each for each in schemas if each.schema_id in used])
    for piece in saved.schemas if restores else [needed]:
        if conflict := describe_restore_conflict(piece, registry):
            advice = (
                "restore into a new cluster, or add --without schemas if you accept that readers may"
                " decode the restored records with the wrong schema"
            )
            raise _restore_refused_error(conflict, advice)
    if restores:
        plan.state.schemas.extend(saved.schemas)
    elif lacking := sorted({name for id_, name in used.items() if not registry.schemas.get(id_)}):
        why = f"the registry lacks the schemas of {join_first_few(lacking)}, which readers need"
        raise _restore_refused_error(
            why, "add --with schemas, or --without schemas to restore only the records"
        )


def _plan_access(plan: RestorePlan, saved: State, present: State) -> None:
    """Add the backed-up users, ACLs and quotas that the cluster lacks to the plan.

    Deny ACLs come before allow ACLs, so that an interrupted restore does not grant too much.
    """
    existing = {each.key: each for each in entries_from_proto(present.access)}
    missing = []
    differing = []
    for message, entry in zip(saved.access, entries_from_proto(saved.access), strict=True):
        if entry.key not in existing:
            missing.append(message)
        elif message.HasField("user") and existing[entry.key] != entry:
            differing.append(message.user.name)
    missing.sort(
        key=lambda each: (not each.HasField("user"), not each.acl.deny, each.HasField("acl"))
    )
    plan.state.access.extend(missing)
    if differing:
        plan.notes.append(
            f"the user {join_first_few(differing)} exists already, and keeps its present password"
        )


def _restore_refused_error(why: str, advice: str) -> CommandFailed:
    return CommandFailed(f"nothing was restored, because {why}; {advice}")
