"""Supports members that poll with heartbeats, as Kafka's KIP-848 consumers do.

The group treats such a member like any other. However, it does not acknowledge individual
partitions. It only reports the last assignment that it has finished applying. A partition is absent
from that report both before the member takes it and after the member releases it. The coordinator
therefore tracks a state for each partition that it has sent to the member:

| from | to | when |
|---|---|---|
| - | offered | it is granted and no partition is withdrawn (clients identify topics by name, and names may be reused) |
| offered | taken | it is reported |
| taken | offered | it is not reported, because the client has lost track of the topic |
| taken | withdrawn | it is revoked or was fenced |
| withdrawn | - | it is not reported |
| any | withdrawn | the member joins again; sending the new epoch then counts as the report |

Every change creates a new epoch. A report applies to a partition only if its epoch is at least that
of the partition's last change.

Invariant: every partition that the member may be reading is offered, taken or withdrawn. The
coordinator acknowledges only other partitions on the member's behalf.
"""

from __future__ import annotations

from dataclasses import replace

from consumer_groups.commands import AcknowledgeRevocation, Join, PollingHeartbeat
from consumer_groups.coordinator import membership
from consumer_groups.coordinator.draft import require_member
from consumer_groups.coordinator.replay import replay_all
from consumer_groups.coordinator.state import CoordinatorState, Group, Member
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.records import MemberPolled, Record
from consumer_groups.responses import PollResult
from consumer_groups.types import NO_EPOCH, Epoch, Poller

_NEW_EPOCH_PLACEHOLDER = Epoch(-1)
"""A placeholder for the epoch that a heartbeat will create, which is known only once it is handled."""


def decide_polling_heartbeat(
    state: CoordinatorState, command: PollingHeartbeat
) -> tuple[list[Record], PollResult]:
    """Return the records and response for a heartbeat of a Kafka KIP-848 consumer.

    This joins the member if necessary, notes the partitions that it reports, and updates its assignment.
    Raises the errors of a Join. After STALE_MEMBER_EPOCH, the member drops all its partitions and joins
    again.
    """
    group_name = command.group
    member_id = command.member.member_id
    previous_polling_state = _validated_polling_state(state, command)
    join_command = Join(
        group_name,
        command.member,
        command.catalog,
        command.now_ms,
        holder_connected=command.is_instance_connected,
        is_polling=True,
        user=command.user,
    )
    records, _ = membership.decide_join(state, join_command)
    state = replay_all(state, records)
    member = state.groups[group_name].members[member_id]
    polling_state = _apply_reported_partitions(previous_polling_state, command)
    if released_partitions := tuple(
        partition for partition in member.revoking if not polling_state.may_read(partition)
    ):
        acknowledgement = AcknowledgeRevocation(
            group_name, member_id, member.epoch, released_partitions
        )
        release_records, _ = membership.decide_acknowledgement(state, acknowledgement)
        state = replay_all(state, release_records)
        records = records + release_records
    group = state.groups[group_name]
    member = group.members[member_id]
    if not polling_state.away:
        _check_offered_topics_exist(group, member, polling_state)
        polling_state = _withdraw_or_offer_partitions(member, polling_state)
    if records or polling_state != previous_polling_state:
        polling_state = _with_new_epoch(polling_state, Epoch(group.epoch + 1), command.member_epoch)
        records.append(MemberPolled(group_name, member_id, polling_state))
    is_settled = member.is_stable and not polling_state.offered and not polling_state.withdrawn
    assigned_partitions = tuple(sorted((*polling_state.offered, *polling_state.taken)))
    return records, PollResult(
        polling_state.epoch, assigned_partitions, is_settled, len(group.members)
    )


def _validated_polling_state(state: CoordinatorState, command: PollingHeartbeat) -> Poller:
    """Validate the epoch in a KIP-848 consumer's heartbeat, and return the member's polling state.

    That state tracks the partitions that were sent to the member. It is empty for a new member.
    """
    group_name = command.group
    member_id = command.member.member_id
    reported_epoch = command.member_epoch
    group = state.groups.get(group_name)
    if (
        reported_epoch == NO_EPOCH
        and not command.is_leaving_temporarily
        and (group is None or member_id not in group.members)
    ):
        return Poller()
    polling_state = require_member(state, group_name, member_id).poller
    if polling_state is None:
        raise GroupError(
            GroupErrorReason.INVALID_REQUEST,
            f"member id {member_id} of group {group_name} is that of a native consumer: choose another",
        )
    if (
        reported_epoch != NO_EPOCH
        and not polling_state.oldest_epoch <= reported_epoch <= polling_state.epoch
    ):
        raise GroupError(
            GroupErrorReason.STALE_MEMBER_EPOCH,
            f"epoch {reported_epoch} of member {member_id} of group {group_name} is out of range:"
            f" {polling_state.oldest_epoch} to {polling_state.epoch}; it must join again",
        )
    if command.filled_in_at_epoch not in (NO_EPOCH, polling_state.epoch):
        raise GroupError(
            GroupErrorReason.STALE_CATALOG,
            f"another heartbeat of member {member_id} of group {group_name} was processed first: send it again",
        )
    return polling_state


def _apply_reported_partitions(polling_state: Poller, command: PollingHeartbeat) -> Poller:
    """Return the member's polling state, updated for the partitions that its heartbeat says it owns."""
    reported_epoch = command.member_epoch
    reported_partitions = command.owned
    if command.is_leaving_temporarily:
        return (
            polling_state if polling_state.away else Poller(polling_state.subscription, away=True)
        )
    if reported_epoch == NO_EPOCH:
        # This may be a delayed duplicate of an earlier request, so the member may still be reading.
        sent_partitions = (*polling_state.offered, *polling_state.taken, *polling_state.withdrawn)
        return Poller(
            command.subscription, withdrawn=dict.fromkeys(sent_partitions, _NEW_EPOCH_PLACEHOLDER)
        )
    offered_partitions = dict(polling_state.offered)
    confirmed_partitions = dict(polling_state.taken)
    first_sent_epochs = dict(polling_state.since)
    if reported_partitions is not None:
        for partition, change_epoch in polling_state.offered.items():
            if change_epoch <= reported_epoch and partition in reported_partitions:
                del offered_partitions[partition]
                confirmed_partitions[partition] = _NEW_EPOCH_PLACEHOLDER
        for partition, change_epoch in polling_state.taken.items():
            if change_epoch <= reported_epoch and partition not in reported_partitions:
                del confirmed_partitions[partition]
                offered_partitions[partition] = _NEW_EPOCH_PLACEHOLDER
        for partition, change_epoch in polling_state.withdrawn.items():
            if change_epoch <= reported_epoch and partition not in reported_partitions:
                first_sent_epochs.pop(partition, None)
    return replace(
        polling_state,
        subscription=command.subscription,
        since=first_sent_epochs,
        offered=offered_partitions,
        taken=confirmed_partitions,
        withdrawn={
            partition: change_epoch
            for partition, change_epoch in polling_state.withdrawn.items()
            if partition in first_sent_epochs
        },
    )


def _check_offered_topics_exist(group: Group, member: Member, polling_state: Poller) -> None:
    """Raise STALE_MEMBER_EPOCH if the member has yet to confirm a partition of a topic that is gone.

    The topic was deleted or unsubscribed. The client no longer looks it up, so it might never confirm
    the partition.
    """
    subscribed_topic_names = set(member.info.subscription.topics)
    for partition in polling_state.offered:
        topic = group.topics.get(partition.topic_id)
        if topic is None or topic.name not in subscribed_topic_names:
            raise GroupError(
                GroupErrorReason.STALE_MEMBER_EPOCH,
                f"member {member.info.member_id} of group {group.name} lost topic"
                f" {partition.topic_id} while it was taking it over: it must join again",
            )


def _withdraw_or_offer_partitions(member: Member, polling_state: Poller) -> Poller:
    """Return the member's polling state, updated for the partitions that the group now gives it.

    Partitions that the member has lost are withdrawn first. New ones are offered only when the member
    has released all of those.
    """
    grant_epochs = member.owned
    lost_partitions = {
        partition: _NEW_EPOCH_PLACEHOLDER
        for partition in polling_state.taken
        if partition not in grant_epochs or grant_epochs[partition] > polling_state.since[partition]
    }
    if lost_partitions or polling_state.withdrawn:
        confirmed_partitions = {
            partition: change_epoch
            for partition, change_epoch in polling_state.taken.items()
            if partition not in lost_partitions
        }
        return replace(
            polling_state,
            taken=confirmed_partitions,
            withdrawn={**polling_state.withdrawn, **lost_partitions},
        )
    new_partitions = {
        partition: _NEW_EPOCH_PLACEHOLDER
        for partition in grant_epochs
        if partition not in polling_state.since
    }
    return replace(
        polling_state,
        offered={**polling_state.offered, **new_partitions},
        since={**polling_state.since, **new_partitions},
    )


def _with_new_epoch(polling_state: Poller, epoch: Epoch, reported_epoch: Epoch) -> Poller:
    """Return a KIP-848 member's polling state, advanced to the new member epoch `epoch`.

    Partitions that this heartbeat changed carry the placeholder `_NEW_EPOCH_PLACEHOLDER`, and now get `epoch`.
    `reported_epoch` is the epoch in the member's heartbeat, and becomes the oldest valid one. It is 0
    if the member has rejoined or has left temporarily, which invalidates all its earlier epochs.
    """
    first_sent_epochs, offered_partitions, confirmed_partitions, withdrawn_partitions = (
        {
            partition: epoch if change_epoch == _NEW_EPOCH_PLACEHOLDER else change_epoch
            for partition, change_epoch in epochs_by_partition.items()
        }
        for epochs_by_partition in (
            polling_state.since,
            polling_state.offered,
            polling_state.taken,
            polling_state.withdrawn,
        )
    )
    oldest_epoch = reported_epoch or epoch
    return Poller(
        polling_state.subscription,
        epoch,
        oldest_epoch,
        polling_state.away,
        first_sent_epochs,
        offered_partitions,
        confirmed_partitions,
        withdrawn_partitions,
    )
