"""Decides joins, acknowledgements of revocations, leaves, expiries and topic changes."""

from __future__ import annotations

from consumer_groups.commands import (
    AcknowledgeRevocation,
    ExpireMember,
    ExpiryCause,
    Join,
    Leave,
    TopicsChanged,
)
from consumer_groups.coordinator import classic
from consumer_groups.coordinator.checks import (
    check_group_name,
    check_member_info,
    check_room_for_member,
)
from consumer_groups.coordinator.draft import (
    GroupDecisionDraft,
    assignment_of,
    check_member_epoch,
    require_member,
)
from consumer_groups.coordinator.state import CoordinatorState, Member
from consumer_groups.coordinator.topics import (
    apply_catalog,
    check_topics_exist,
    drop_unsubscribed_topics,
    resolve_subscriptions,
)
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.records import (
    Cause,
    MemberJoined,
    MemberReconciled,
    MemberRemoved,
    MembersReconciled,
    Record,
)
from consumer_groups.responses import (
    AcknowledgementResult,
    JoinResult,
    MemberExpiryResult,
    MemberNotifications,
)
from consumer_groups.types import NO_EPOCH, NO_MEMBER, Epoch, Subscription

_REBALANCE_CAUSE_BY_EXPIRY = {
    ExpiryCause.SESSION: Cause.SESSION_EXPIRED,
    ExpiryCause.REBALANCE: Cause.REBALANCE_TIMED_OUT,
    ExpiryCause.NO_PROGRESS: Cause.NO_PROGRESS,
}


def decide_join(state: CoordinatorState, command: Join) -> tuple[list[Record], JoinResult]:
    """Return the records and response for a member that joins or reconnects, rebalancing if needed.

    Raises INVALID_GROUP_NAME, INVALID_REQUEST, INVALID_PATTERN, UNKNOWN_ASSIGNOR, UNKNOWN_MEMBER,
    UNKNOWN_TOPIC, STALE_MEMBER_EPOCH, STALE_CATALOG, INSTANCE_ID_IN_USE, INCONSISTENT_GROUP_PROTOCOL,
    GROUP_FULL or TOO_MANY_*.
    """
    check_group_name(command.group)
    check_member_info(command.member, polls=command.is_polling)
    group = state.groups.get(command.group)
    if group is not None and group.protocol_type and group.members:
        raise GroupError(
            GroupErrorReason.INCONSISTENT_GROUP_PROTOCOL,
            f"group {group.name} has members of Kafka's classic protocol, which no others can"
            " join: stop them first, or use another group",
        )
    member_id = command.member.member_id
    if command.member_epoch != NO_EPOCH:
        require_member(state, command.group, member_id)
    existing_member = group.members.get(member_id) if group is not None else None
    if existing_member is not None:
        check_member_epoch(command.group, existing_member, command.member_epoch)
        return _decide_rejoin(state, command, existing_member)
    draft = GroupDecisionDraft.for_new_or_existing_group(
        state, command.group, command.now_ms, command.catalog, command.user
    )
    replaced_member = _find_replaced_static_member(draft, command)
    _add_member(draft, command, replaced_member)
    assignment = assignment_of(draft.group, member_id)
    replaced_id = replaced_member.info.member_id if replaced_member is not None else NO_MEMBER
    return draft.records, JoinResult(assignment, draft.notifications(member_id), False, replaced_id)


def _decide_rejoin(
    state: CoordinatorState, command: Join, existing_member: Member
) -> tuple[list[Record], JoinResult]:
    """Handle a Join by an existing member. There are records only if the member's details changed."""
    draft = GroupDecisionDraft.for_existing_group(state, command.group)
    member_info = command.member
    previous_info = existing_member.info
    member_id = member_info.member_id
    if member_info.instance_id != previous_info.instance_id:
        raise GroupError(
            GroupErrorReason.INVALID_REQUEST,
            f"member {member_id} joined with instance id {previous_info.instance_id!a}, and cannot"
            f" change it to {member_info.instance_id!a}",
            {"value": ascii(member_info.instance_id)},
        )
    if member_info != previous_info:
        if not command.is_polling:
            check_topics_exist(
                member_info.subscription, previous_info.subscription, command.catalog
            )
        draft.emit(
            MemberJoined(
                command.group,
                member_info,
                existing_member.joined_epoch,
                existing_member.joined_at_ms,
            )
        )
        topics_changed = resolve_subscriptions(draft, command.catalog)
        has_assignor_changed = member_info.assignor != previous_info.assignor
        if (
            topics_changed
            or has_assignor_changed
            or member_info.subscription != previous_info.subscription
        ):
            draft.bump_epoch(
                Cause.SUBSCRIPTION_CHANGED, command.now_ms, member_id, member_info.client_id
            )
            draft.compute_target_assignment()
            draft.reconcile()
    assignment = assignment_of(draft.group, member_id)
    return draft.records, JoinResult(assignment, draft.notifications(member_id), True)


def _find_replaced_static_member(draft: GroupDecisionDraft, command: Join) -> Member | None:
    """Return the earlier member with the joining member's instance id, which it replaces, or None.

    Raises INSTANCE_ID_IN_USE if that member is still connected, or GROUP_FULL if there is none and the
    group has no room.
    """
    group = draft.group
    instance_id = command.member.instance_id
    holder_member_id = group.instances.get(instance_id) if instance_id else None
    if holder_member_id is not None:
        polling_state = group.members[holder_member_id].poller
        if command.holder_connected or (polling_state is not None and not polling_state.away):
            raise GroupError(
                GroupErrorReason.INSTANCE_ID_IN_USE,
                f"instance id {instance_id} of group {group.name} is held by member {holder_member_id},"
                " which is connected: instance ids must differ",
                {"instance_id": instance_id, "member_id": holder_member_id},
            )
        return group.members[holder_member_id]
    check_room_for_member(group)
    return None


def _add_member(draft: GroupDecisionDraft, command: Join, replaced_member: Member | None) -> None:
    member_info = command.member
    group = draft.group
    if not command.is_polling:
        check_topics_exist(member_info.subscription, Subscription(), command.catalog)
    epoch = Epoch(group.epoch + 1)
    if replaced_member is None:
        draft.emit(MemberJoined(group.name, member_info, epoch, command.now_ms))
        cause = Cause.MEMBER_JOINED
        detail = member_info.client_id
    else:
        draft.emit(
            MemberJoined(
                group.name,
                member_info,
                replaced_member.joined_epoch,
                command.now_ms,
                replaced_member.info.member_id,
            )
        )
        cause = Cause.MEMBER_RETURNED
        detail = f"instance {member_info.instance_id}"
    topics_changed = resolve_subscriptions(draft, command.catalog)
    draft.bump_epoch(cause, command.now_ms, member_info.member_id, detail)
    if (
        replaced_member is not None
        and not topics_changed
        and replaced_member.info.subscription == member_info.subscription
        and replaced_member.info.assignor == member_info.assignor
    ):
        draft.keep_target_assignment()
    else:
        draft.compute_target_assignment()
    draft.reconcile()


def decide_acknowledgement(
    state: CoordinatorState, command: AcknowledgeRevocation
) -> tuple[list[Record], AcknowledgementResult]:
    """Free the revoked partitions that a member has released, and grant them to their next owners.

    Return the records and the response. Raises UNKNOWN_MEMBER or STALE_MEMBER_EPOCH.

    An acknowledgement with a lower epoch than the member's changes nothing. It was sent before the
    member's latest grant, so it cannot refer to the current revocation. An equal epoch is sufficient,
    because a partition is granted to a member at most once per epoch.
    """
    member = require_member(state, command.group, command.member_id)
    check_member_epoch(command.group, member, command.member_epoch)
    draft = GroupDecisionDraft.for_existing_group(state, command.group)
    if command.member_epoch == member.epoch:
        released_partitions = tuple(
            partition for partition in sorted(set(command.revoked)) if partition in member.revoking
        )
        if released_partitions:
            has_released_all = len(released_partitions) == len(member.revoking)
            epoch = draft.group.target_epoch if has_released_all else member.epoch
            change = MemberReconciled(command.member_id, epoch, released=released_partitions)
            draft.emit(MembersReconciled(command.group, (change,)))
            draft.mark_for_reconcile(command.member_id)
            draft.reconcile()
    assignment = assignment_of(draft.group, command.member_id)
    return draft.records, AcknowledgementResult(assignment, draft.notifications(command.member_id))


def decide_leave(
    state: CoordinatorState, command: Leave
) -> tuple[list[Record], MemberNotifications]:
    """Remove a member that leaves, and reassign its partitions. Raises UNKNOWN_MEMBER."""
    member = require_member(state, command.group, command.member_id)
    draft = GroupDecisionDraft.for_existing_group(state, command.group)
    _remove_member(draft, member, Cause.MEMBER_LEFT, command.now_ms)
    return draft.records, draft.notifications()


def decide_member_expiry(
    state: CoordinatorState, command: ExpireMember
) -> tuple[list[Record], MemberExpiryResult]:
    """Remove a member that has timed out. An outdated command changes nothing, and is not an error."""
    group = state.groups.get(command.group)
    member = group.members.get(command.member_id) if group is not None else None
    if group is None or member is None:
        return [], MemberExpiryResult(False, MemberNotifications(command.group, NO_EPOCH))
    if command.cause is ExpiryCause.REBALANCE:
        should_expire = (
            bool(member.revoking or member.awaited) and command.member_epoch == member.epoch
        )
    else:
        should_expire = command.member_epoch >= member.joined_epoch or bool(group.protocol_type)
    draft = GroupDecisionDraft(group)
    if not should_expire:
        return [], MemberExpiryResult(False, draft.notifications(), member.epoch)
    _remove_member(draft, member, _REBALANCE_CAUSE_BY_EXPIRY[command.cause], command.now_ms)
    return draft.records, MemberExpiryResult(True, draft.notifications())


def decide_topics_changed(
    state: CoordinatorState, command: TopicsChanged
) -> tuple[list[Record], MemberNotifications]:
    """Update a group to the cluster's current topics, and rebalance it if its own topics changed.

    Raises UNKNOWN_GROUP, STALE_CATALOG or TOO_MANY_*.
    """
    draft = GroupDecisionDraft.for_existing_group(state, command.group)
    old_topics = draft.group.topics
    if apply_catalog(draft, command.catalog) and not draft.group.protocol_type:
        new_topics = draft.group.topics
        changed_topic_names = [
            topic.name
            for topics_by_id, other_topics_by_id in (
                (new_topics, old_topics),
                (old_topics, new_topics),
            )
            for topic_id, topic in topics_by_id.items()
            if other_topics_by_id.get(topic_id) != topic
        ]
        detail = ", ".join(dict.fromkeys(sorted(changed_topic_names)))
        draft.bump_epoch(Cause.TOPICS_CHANGED, command.now_ms, detail=detail)
        draft.compute_target_assignment()
        draft.reconcile()
    return draft.records, draft.notifications()


def _remove_member(draft: GroupDecisionDraft, member: Member, cause: Cause, now_ms: int) -> None:
    member_info = member.info
    if draft.group.protocol_type:
        classic.remove_member(draft, member_info, cause, now_ms)
        return
    draft.emit(MemberRemoved(draft.group.name, member_info.member_id, now_ms))
    draft.bump_epoch(
        cause, now_ms, member_info.member_id, member_info.instance_id or member_info.client_id
    )
    drop_unsubscribed_topics(draft)
    draft.compute_target_assignment()
    draft.reconcile()
