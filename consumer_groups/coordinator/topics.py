"""Resolves the names and patterns of subscriptions to topics, using one version of the catalog.

Invariant: a group never returns to an older version of the catalog. If a coordinator has moved to a
node whose metadata lags, its commands are refused (STALE_CATALOG) until the node has caught up.
Otherwise it would mistake new topics for deleted ones, and delete their committed offsets.
"""

from __future__ import annotations

from dataclasses import replace

from consumer_groups.coordinator.draft import GroupDecisionDraft
from consumer_groups.coordinator.state import Group
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import (
    PARTITIONS_PER_GROUP_MAX,
    PATTERNS_PER_GROUP_MAX,
    TOPICS_PER_GROUP_MAX,
)
from consumer_groups.patterns import compile_pattern
from consumer_groups.records import (
    Forgotten,
    GroupCreated,
    OffsetsForgotten,
    PartitionsFenced,
    PatternMatches,
    TopicsResolved,
)
from consumer_groups.types import (
    PartitionSerial,
    Subscription,
    TopicCatalog,
    TopicId,
    TopicPartition,
    TopicView,
)


def check_catalog_not_stale(group: Group, catalog: TopicCatalog) -> None:
    """Raise STALE_CATALOG if this node's topic metadata is older than what the group has already seen."""
    if catalog.version < group.catalog_version:
        raise GroupError(
            GroupErrorReason.STALE_CATALOG,
            f"version {catalog.version} of the metadata is too old: group {group.name} has seen"
            f" {group.catalog_version}",
            {"value": str(catalog.version), "minimum": str(group.catalog_version)},
        )


def check_topics_exist(
    subscription: Subscription, old_subscription: Subscription, catalog: TopicCatalog
) -> None:
    """Raise UNKNOWN_TOPIC unless the newly subscribed topics exist. They may be deleted later."""
    for name in subscription.topics:
        if name not in catalog.by_name and name not in old_subscription.topics:
            raise GroupError(
                GroupErrorReason.UNKNOWN_TOPIC,
                f"topic {name[:249]!a} does not exist: check its name. It may also have been"
                " deleted, or created only a moment ago",
                {"topic": ascii(name[:249])},
            )


def resolve_subscriptions(draft: GroupDecisionDraft, catalog: TopicCatalog) -> bool:
    """Match the members' topic names and patterns against the cluster's topics, and record the result.

    Return whether the group's topics changed. Raises STALE_CATALOG, INVALID_PATTERN, TOO_MANY_PATTERNS,
    TOO_MANY_TOPICS or TOO_MANY_PARTITIONS.
    """
    check_catalog_not_stale(draft.group, catalog)
    if not draft.group.younger_from and catalog.next_serial:
        first_newer_serial = _infer_first_newer_partition(draft.group, catalog)
        draft.emit(GroupCreated(draft.group.name, draft.group.epoch, 0, first_newer_serial))
    group = draft.group
    topic_names, patterns = _subscribed_names_and_patterns(group)
    if len(patterns) > PATTERNS_PER_GROUP_MAX:
        raise GroupError(
            GroupErrorReason.TOO_MANY_PATTERNS,
            f"group {group.name} would have {len(patterns)} different patterns: at most"
            f" {PATTERNS_PER_GROUP_MAX} are allowed",
            {"value": str(len(patterns)), "maximum": str(PATTERNS_PER_GROUP_MAX)},
        )
    is_same_version = catalog.version == group.catalog_version
    topic_ids_by_pattern = {
        pattern: group.patterns[pattern]
        if is_same_version and pattern in group.patterns
        else _matching_topic_ids(pattern, catalog)
        for pattern in patterns
    }
    subscribed_topic_ids = {
        catalog.by_name[name].topic_id: None for name in topic_names if name in catalog.by_name
    }
    for matching_topic_ids in topic_ids_by_pattern.values():
        subscribed_topic_ids.update(dict.fromkeys(matching_topic_ids))
    topics_by_id = {
        topic_id: _topic_view_for_group(group, catalog, topic_id)
        for topic_id in subscribed_topic_ids
    }
    _check_subscription_limits(group, topics_by_id)
    topics_changed = topics_by_id != group.topics
    if (
        topics_changed
        or topic_ids_by_pattern != group.patterns
        or (patterns and not is_same_version)
    ):
        draft.emit(
            _topics_resolved_record(group, catalog.version, topics_by_id, topic_ids_by_pattern)
        )
    return topics_changed


def drop_unsubscribed_topics(draft: GroupDecisionDraft) -> None:
    """Drop the topics and patterns that no member subscribes to any longer."""
    group = draft.group
    topic_names, patterns = _subscribed_names_and_patterns(group)
    topic_ids_by_pattern = {
        pattern: ids for pattern, ids in group.patterns.items() if pattern in patterns
    }
    matched_topic_ids = {
        topic_id: None for ids in topic_ids_by_pattern.values() for topic_id in ids
    }
    topics_by_id = {
        topic_id: topic
        for topic_id, topic in group.topics.items()
        if topic.name in topic_names or topic_id in matched_topic_ids
    }
    if topics_by_id != group.topics or topic_ids_by_pattern != group.patterns:
        draft.emit(
            _topics_resolved_record(
                group, group.catalog_version, topics_by_id, topic_ids_by_pattern
            )
        )


def apply_catalog(draft: GroupDecisionDraft, catalog: TopicCatalog) -> bool:
    """Update a group to the cluster's current topics, and return whether its own topics changed.

    Members lose the partitions of deleted topics at once, without a revocation, because those will never
    have another owner. Their committed offsets are deleted.
    """
    has_topic_change = resolve_subscriptions(draft, catalog)
    group = draft.group
    deleted_partitions = [
        partition for partition in group.owners if partition.topic_id not in catalog.by_id
    ]
    if deleted_partitions:
        draft.emit(PartitionsFenced(group.name, tuple(sorted(deleted_partitions))))
    partitions_to_forget = [
        TopicPartition(topic_id, partition_number)
        for topic_id in sorted(group.commits)
        if topic_id not in catalog.by_id
        for partition_number in sorted(group.commits[topic_id])
    ]
    if partitions_to_forget:
        draft.emit(
            OffsetsForgotten(group.name, tuple(partitions_to_forget), Forgotten.TOPIC_DELETED)
        )
    return has_topic_change or bool(deleted_partitions)


def _subscribed_names_and_patterns(group: Group) -> tuple[dict[str, None], list[str]]:
    """Return the topic names and the patterns in all members' subscriptions."""
    subscriptions = dict.fromkeys(member.info.subscription for member in group.members.values())
    names = {name: None for subscription in subscriptions for name in subscription.topics}
    patterns = dict.fromkeys(
        subscription.pattern for subscription in subscriptions if subscription.pattern
    )
    return names, sorted(patterns)


def _matching_topic_ids(pattern_text: str, catalog: TopicCatalog) -> tuple[TopicId, ...]:
    pattern = compile_pattern(pattern_text)
    return tuple(
        sorted(topic.topic_id for name, topic in catalog.by_name.items() if pattern.matches(name))
    )


def _infer_first_newer_partition(group: Group, catalog: TopicCatalog) -> PartitionSerial:
    """Estimate which partitions are newer than a group, for a group that an older release created.

    The cluster numbers all partitions in the order of their creation. Return the lowest such serial
    number that counts as newer than the group. Partitions that were added since the group last
    resolved its topics are certainly newer. All earlier partitions count as older, as they did in
    that release.
    """
    first_added_serials = [
        partition_serials[topic.partition_count]
        for topic_id, topic in group.topics.items()
        if len(partition_serials := catalog.serials.get(topic_id, ())) > topic.partition_count
    ]
    return min(first_added_serials, default=catalog.next_serial)


def _topic_view_for_group(group: Group, catalog: TopicCatalog, topic_id: TopicId) -> TopicView:
    """Return the topic's `TopicView`, with the count of partitions that were created after the group."""
    topic = catalog.by_id[topic_id]
    if not group.younger_from:
        return topic
    newer_partition_count = topic.partition_count - catalog.count_partitions_before(
        topic_id, group.younger_from
    )
    return replace(topic, younger_count=newer_partition_count) if newer_partition_count else topic


def _topics_resolved_record(
    group: Group,
    catalog_version: int,
    topics_by_id: dict[TopicId, TopicView],
    topic_ids_by_pattern: dict[str, tuple[TopicId, ...]],
) -> TopicsResolved:
    return TopicsResolved(
        group.name,
        catalog_version,
        tuple(topics_by_id[topic_id] for topic_id in sorted(topics_by_id)),
        tuple(
            PatternMatches(pattern, topic_ids_by_pattern[pattern])
            for pattern in sorted(topic_ids_by_pattern)
        ),
    )


def _check_subscription_limits(group: Group, topics_by_id: dict[TopicId, TopicView]) -> None:
    if len(topics_by_id) > TOPICS_PER_GROUP_MAX:
        raise GroupError(
            GroupErrorReason.TOO_MANY_TOPICS,
            f"the subscriptions of group {group.name} cover {len(topics_by_id)} topics: at most"
            f" {TOPICS_PER_GROUP_MAX} are allowed",
            {"value": str(len(topics_by_id)), "maximum": str(TOPICS_PER_GROUP_MAX)},
        )
    partition_count = sum(topic.partition_count for topic in topics_by_id.values())
    if partition_count > PARTITIONS_PER_GROUP_MAX:
        raise GroupError(
            GroupErrorReason.TOO_MANY_PARTITIONS,
            f"the subscriptions of group {group.name} cover {partition_count} partitions: at most"
            f" {PARTITIONS_PER_GROUP_MAX} are allowed",
            {"value": str(partition_count), "maximum": str(PARTITIONS_PER_GROUP_MAX)},
        )
