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
"""Maps each kind of state that a restore can include to the name of its sections in a backup."""
BACKUP_AGE_RETENTION_SHARE_MAX: Final = 0.1
"""The share of a topic's retention.ms that a backup's age may reach without affecting a restore.

If the backup is older, the restored topic gets unlimited retention by age, so that its records do
not expire at once.
"""


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The options of a restore: which parts of a backup to restore, and with which changes."""

    topics: Sequence[str] = ()
    """The names or shell patterns of the topics to restore. If there are none, all topics are restored."""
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
        is_named = any(fnmatchcase(topic, pattern) for pattern in self.topics or "*")
        return is_named and not any(fnmatchcase(topic, pattern) for pattern in self.excluded)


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
    """Maps the saved id of each topic that the target cluster already has to its id in that cluster."""
    notes: list[str] = field(default_factory=list)
    has_erasures: bool = False
    """Whether keys were ever ordered erased from a topic with the name of one that is being restored.

    The erasures come from the backups and from the target cluster.
    """

    @property
    def is_resumed(self) -> bool:
        """Whether the plan continues an interrupted restore. Read this only before the plan is run."""
        return any(topic.topic_id for topic in self.topics)


def plan_restore(
    manifest: Manifest, saved_state: State, target_cut: Cut, options: RestoreOptions
) -> RestorePlan:
    """Decide which topics and state to restore into the `target_cut` cluster. Raises CommandFailed.

    `saved_state` is the backed-up state that the user chose, such as consumer groups and queues, plus the
    schemas.
    """
    plan = RestorePlan(manifest)
    cluster_state = target_cut.state(*target_cut.versions)
    catalog = SavedMessagingCatalog(manifest, saved_state)
    deleted_queue_topics = set[str]()
    queues = list(saved_state.queues)
    if "messaging" in options.kinds and CATALOG_SOURCE in manifest.states:
        deleted_queue_topics = catalog.topics_of_deleted_queues()
        queues = [queue for queue in queues if not catalog.is_orphaned_queue(queue)]
    _plan_topics(
        plan,
        cluster_state,
        target_cut,
        options,
        deleted_queue_topics,
        catalog.topics_of_unused_queues,
    )
    _plan_groups(plan, saved_state, cluster_state)
    _plan_queues(plan, queues, cluster_state, deleted_queue_topics)
    _plan_messaging(plan, catalog, cluster_state, options)
    topic_ids = {topic.saved.topic.topic_id for topic in plan.topics}
    plan.state.scheduled.extend(
        schedule_change
        for schedule_change in saved_state.scheduled
        if schedule_change.topic_id in topic_ids
    )
    _plan_schemas(plan, saved_state, cluster_state, restores="schemas" in options.kinds)
    _plan_access(plan, saved_state, cluster_state)
    user_names = {"", *(entry.user.name for entry in (*cluster_state.access, *plan.state.access))}
    _check_queue_owners_exist(plan, user_names)
    if not options.topics:
        _plan_mqtt_state(plan, saved_state, cluster_state, user_names)
    return plan


def _plan_topics(
    plan: RestorePlan,
    cluster_state: State,
    target_cut: Cut,
    options: RestoreOptions,
    deleted_queue_topics: set[str],
    unused_queue_topics: set[str],
) -> None:
    manifest = plan.manifest
    existing_topics = {topic.name: topic for topic in cluster_state.topics}
    restore_id = str(manifest.cut_id % 2**53 + 1)
    for topic in (saved_topic.topic for saved_topic in manifest.topics):
        if (existing_topic := existing_topics.get(topic.name)) is not None and (
            (target_cut.cluster_id, existing_topic.topic_id)
            == (manifest.cluster_id, topic.topic_id)
            or existing_topic.settings.get(RESTORE_ID) == restore_id
        ):
            plan.existing_topic_ids[topic.topic_id] = existing_topic.topic_id
    conflicting_names = []
    already_restored_names = []
    for saved_topic in _choose_topics(manifest, options, unused_queue_topics):
        if saved_topic.topic.name in deleted_queue_topics:
            plan.notes.append(
                f"topic {saved_topic.topic.name} is left out, because its queue had been deleted"
            )
            continue
        existing_topic = existing_topics.get(name := options.new_name or saved_topic.topic.name)
        # A copy under another name must not be continued with the records of another topic.
        topic_restore_id = (
            str((manifest.cut_id + saved_topic.topic.topic_id) % 2**53 + 1)
            if options.new_name
            else restore_id
        )
        if (
            existing_topic is not None
            and existing_topic.settings.get(RESTORE_ID) != topic_restore_id
        ):
            conflicting_names.append(name)
        elif existing_topic is not None and RESTORE_IN_PROGRESS not in existing_topic.settings:
            already_restored_names.append(name)
        else:
            settings = _restored_settings(saved_topic, options) | {
                RESTORE_ID: topic_restore_id,
                RESTORE_IN_PROGRESS: "true",
            }
            replication_factor = options.replication_factor or saved_topic.topic.replication_factor
            plan.topics.append(
                PlannedTopic(
                    saved_topic,
                    name,
                    settings,
                    replication_factor,
                    existing_topic.topic_id if existing_topic else 0,
                    options.settings,
                )
            )
    if taken_names := conflicting_names + ([] if plan.is_resumed else already_restored_names):
        advice = "delete it, leave it out with --exclude, or restore one topic under another name with --as"
        if all(is_stored_queue_topic(existing_topics[name]) for name in taken_names):
            advice = "stop the applications that declare its queue and delete that queue, or leave the topic out with --exclude"
        if any(RESTORE_IN_PROGRESS in existing_topics[name].settings for name in taken_names):
            advice = "an interrupted restore of another backup has left it, so name that one with --backup, or delete it"
        raise _restore_refused_error(
            f"the cluster already has the topic {join_first_few(taken_names)}", advice
        )
    if not options.keep_retention and "retention.ms" not in options.settings:
        _lift_retention_if_backup_is_old(plan, target_cut.taken_at_ms - manifest.taken_at_ms)


def _restored_settings(saved_topic: SavedTopic, options: RestoreOptions) -> dict[str, str]:
    """Return a topic's saved settings with the user's overrides applied.

    If a Kafka client had declared its own value for an overridden setting, that saved declaration is
    dropped, because it would undo the override.
    """
    saved_settings = {
        key: setting_value
        for key, setting_value in saved_topic.topic.settings.items()
        if key.removeprefix(DECLARED_KEY_PREFIX) not in options.settings
    }
    name = saved_topic.topic.name
    overrides = options.settings
    return without_inferable_purpose(name, {**saved_settings, **overrides})


def _choose_topics(
    manifest: Manifest, options: RestoreOptions, unused_queue_topics: set[str]
) -> list[SavedTopic]:
    topics = [
        saved_topic
        for saved_topic in manifest.topics
        if saved_topic.topic.name != internal_topics.MAILBOXES_TOPIC
    ]
    names = [saved_topic.topic.name for saved_topic in topics]
    for pattern in (*options.topics, *options.excluded):
        if not any(fnmatchcase(name, pattern) for name in (*names, *unused_queue_topics)):
            advice = f"it has {join_first_few(names) or 'no topics'}, and --backup chooses an earlier backup"
            raise _restore_refused_error(
                f"backup {manifest.number} has no topic {pattern!r}", advice
            )
    chosen_topics = [
        saved_topic for saved_topic in topics if options.includes_topic(saved_topic.topic.name)
    ]
    if options.new_name and len(chosen_topics) != 1:
        raise _restore_refused_error(
            f"--as renames one topic, and {len(chosen_topics)} were chosen", "give one --topic"
        )
    return chosen_topics


def _lift_retention_if_backup_is_old(plan: RestorePlan, age_ms: int) -> None:
    """Give unlimited retention to the planned topics whose restored records would soon expire."""
    for topic in plan.topics:
        retention_ms = TopicConfig.from_stored(topic.settings).effective_retention_ms
        if retention_ms != UNLIMITED and age_ms > BACKUP_AGE_RETENTION_SHARE_MAX * retention_ms:
            topic.settings["retention.ms"] = str(UNLIMITED)
            plan.notes.append(
                f"topic {topic.name} gets unlimited retention, because the backup is {format_duration(age_ms)}"
                " old and restored records would expire at once; to undo that, run 'streamlog topic"
                f" alter {topic.name} --set retention.ms={retention_ms}'"
            )


def _plan_groups(plan: RestorePlan, saved_state: State, cluster_state: State) -> None:
    topic_ids = {topic.saved.topic.topic_id for topic in plan.topics}
    for group in saved_state.groups:
        if offsets := [offset for offset in group.offsets if offset.topic_id in topic_ids]:
            plan.state.groups.add(name=group.name, creator=group.creator, offsets=offsets)
    active_groups = {group.name for group in cluster_state.groups if group.has_members}
    if conflicting_groups := sorted(
        active_groups.intersection(group.name for group in plan.state.groups)
    ):
        reason = f"the consumer group {join_first_few(conflicting_groups)} has members, which would overwrite the restored offsets"
        raise _restore_refused_error(reason, "stop its consumers, or add --without groups")


def _plan_queues(
    plan: RestorePlan,
    saved_queues: Sequence[QueueChange],
    cluster_state: State,
    deleted_queue_topics: set[str],
) -> None:
    restored_topics = {topic.name for topic in plan.topics}
    absent_topics = {
        saved_topic.topic.name
        for saved_topic in plan.manifest.topics
        if saved_topic.topic.topic_id not in plan.existing_topic_ids
    } - restored_topics
    backup_topics = {
        saved_topic.topic.name for saved_topic in plan.manifest.topics
    } - deleted_queue_topics
    existing_queue_ids = {queue.head.name: queue.head.queue_id for queue in cluster_state.queues}
    for queue in saved_queues:
        name = queue.head.name
        source_topics = bound_topics(queue.definition)
        queue_id = queue.head.queue_id ^ plan.manifest.cut_id  # Old receipts must not be accepted.
        is_already_restored = plan.is_resumed and existing_queue_ids.get(name) == queue_id
        # A queue whose topics were excluded or deleted comes back only with the whole cluster.
        is_wanted = not restored_topics.isdisjoint(source_topics) or (
            restored_topics == backup_topics and name not in existing_queue_ids
        )
        if is_already_restored or not is_wanted:
            continue
        if name in existing_queue_ids:
            advice = "delete it to get its saved state back, or add --without queues to let the present queue deliver all restored records"
            if f".{FORWARDER_PREFIX}" in name:
                advice = "it feeds an exchange from the topic, so remove that binding first"
            raise _restore_refused_error(f"the cluster already has the queue {name}", advice)
        if missing_topics := sorted(
            absent_topics.intersection(referenced_topics(queue.definition))
        ):
            reason = f"the queue {name} also needs the topic {join_first_few(missing_topics)}"
            raise _restore_refused_error(reason, "restore that too, or add --without queues")
        plan.state.queues.append(queue)
        plan.state.queues[-1].head.queue_id = queue_id


def _plan_messaging(
    plan: RestorePlan, catalog: SavedMessagingCatalog, cluster_state: State, options: RestoreOptions
) -> None:
    restored_topics = {topic.name for topic in plan.topics} | set(
        filter(options.includes_topic, catalog.topics_of_unused_queues)
    )
    try:
        plan.state.messaging.extend(
            catalog.entries_to_declare(restored_topics, cluster_state, is_whole=not options.topics)
        )
    except StreamlogError as error:
        reason = f"the saved exchanges and queues do not fit those of the cluster ({error.message})"
        raise _restore_refused_error(
            reason, "delete what is in the way, or add --without messaging"
        ) from None


def _check_queue_owners_exist(plan: RestorePlan, user_names: set[str]) -> None:
    """Raise CommandFailed if a restored queue would be deleted because its owner does not exist."""
    entries = map(decode_entry, plan.state.messaging)
    owners = {
        entry.owner
        for entry in entries
        if isinstance(entry, CatalogQueue) and entry.is_deleted_with_owner
    }
    if unknown_owners := sorted(
        owner for owner in owners - user_names if not owner.startswith(OIDC_PREFIX)
    ):
        reason = f"the cluster lacks the user {join_first_few(unknown_owners)}, who has subscriptions or delayed messages"
        raise _restore_refused_error(
            reason, "create or restore the user, or add --without messaging"
        )


def _plan_mqtt_state(
    plan: RestorePlan, saved_state: State, cluster_state: State, user_names: set[str]
) -> None:
    """Add the MQTT sessions and retained messages that the cluster lacks."""

    def key_of(hub_entry: SavedPiece) -> tuple[str, ...]:
        if hub_entry.HasField("session"):
            return hub_entry.session.vhost, hub_entry.session.user, hub_entry.session.client_id
        return hub_entry.retained.vhost, hub_entry.retained.key

    # A restored session is sent again, as an interruption may have cost its shared subscriptions.
    existing_keys = {
        key_of(hub_entry)
        for hub_entry in merge_hub_backups(cluster_state.hub)
        if hub_entry.session.guest_key != RESTORED_GUEST_KEY
    }
    unknown_users = set[str]()
    for hub_entry in merge_hub_backups(saved_state.hub):
        if (user := hub_entry.session.user) not in user_names and not user.startswith(OIDC_PREFIX):
            unknown_users.add(user)
        elif hub_entry.HasField("chunk") or key_of(hub_entry) not in existing_keys:
            plan.state.hub.append(hub_entry)
        elif hub_entry.copies:  # The hub knows which of these an interrupted restore has left out.
            plan.state.hub.add(
                message=hub_entry.message, number=hub_entry.number, copies=hub_entry.copies
            )
    if any(hub_entry.HasField("session") for hub_entry in plan.state.hub):
        plan.notes.append(
            "an MQTT client resumes its session only as the same user, or again without a login, so"
            " this cluster must be secured in the same way as the saved one"
        )
    bytes_by_mailbox = Counter[tuple[str, ...]]()
    for hub_entry in plan.state.hub:
        for mailbox_copy in hub_entry.copies:
            bytes_by_mailbox[tuple(mailbox_copy.mailbox)] += hub_entry.chunk.size_bytes + len(
                hub_entry.message.record
            )
    if bytes_by_mailbox:
        plan.notes.append(
            f"the largest MQTT backlog has {max(bytes_by_mailbox.values()):,} bytes, and the restore stops"
            " if that exceeds mqtt.backlog.max.bytes of this cluster, which is 4 GiB by default"
        )
    if unknown_users:
        plan.notes.append(
            f"the MQTT sessions of {join_first_few(sorted(unknown_users))} are left out, because the cluster has"
            " no such user"
        )


def _plan_schemas(
    plan: RestorePlan, saved_state: State, cluster_state: State, *, restores: bool
) -> None:
    """Add the backup's schemas to the plan or, if `restores` is false, check that the cluster has them.

    Records refer to schemas by id, and are not inspected. A topic is assumed to need the schemas of its
    subjects TOPIC-key and TOPIC-value.
    """
    registry = RegistryMachine().restore(
        b"".join(snapshot.SerializeToString() for snapshot in cluster_state.schemas)
    )
    subjects = {
        f"{topic.saved.topic.name}-{suffix}" for topic in plan.topics for suffix in ("key", "value")
    }
    versions = (
        version_entry.version
        for snapshot in saved_state.schemas
        for version_entry in snapshot.versions
    )
    subjects_by_schema_id = {
        version.schema_id: version.subject for version in versions if version.subject in subjects
    }
    schemas = (schema for snapshot in saved_state.schemas for schema in snapshot.schemas)
    needed_snapshot = RegistrySnapshot(
        schemas=[schema for schema in schemas if schema.schema_id in subjects_by_schema_id]
    )
    for snapshot in saved_state.schemas if restores else [needed_snapshot]:
        if conflict := describe_restore_conflict(snapshot, registry):
            advice = (
                "restore into a new cluster, or add --without schemas if you accept that readers may"
                " decode the restored records with the wrong schema"
            )
            raise _restore_refused_error(conflict, advice)
    if restores:
        plan.state.schemas.extend(saved_state.schemas)
    elif missing_subjects := sorted(
        {
            subject
            for schema_id, subject in subjects_by_schema_id.items()
            if not registry.schemas.get(schema_id)
        }
    ):
        reason = f"the registry lacks the schemas of {join_first_few(missing_subjects)}, which readers need"
        raise _restore_refused_error(
            reason, "add --with schemas, or --without schemas to restore only the records"
        )


def _plan_access(plan: RestorePlan, saved_state: State, cluster_state: State) -> None:
    """Add the backed-up users, ACLs and quotas that the cluster lacks to the plan.

    Deny ACLs come before allow ACLs, so that an interrupted restore does not grant too much.
    """
    existing_entries = {entry.key: entry for entry in entries_from_proto(cluster_state.access)}
    missing_entries = []
    differing_users = []
    for message, entry in zip(
        saved_state.access, entries_from_proto(saved_state.access), strict=True
    ):
        if entry.key not in existing_entries:
            missing_entries.append(message)
        elif message.HasField("user") and existing_entries[entry.key] != entry:
            differing_users.append(message.user.name)
    missing_entries.sort(
        key=lambda entry: (not entry.HasField("user"), not entry.acl.deny, entry.HasField("acl"))
    )
    plan.state.access.extend(missing_entries)
    if differing_users:
        plan.notes.append(
            f"the user {join_first_few(differing_users)} exists already, and keeps its present password"
        )


def _restore_refused_error(reason: str, advice: str) -> CommandFailed:
    return CommandFailed(f"nothing was restored, because {reason}; {advice}")
