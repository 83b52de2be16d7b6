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

_NEXT_EPOCH = Epoch(-1)
"""A placeholder for the new epoch, which is not known until the end of the decision."""


def decide_polling_heartbeat(
    state: CoordinatorState, command: PollingHeartbeat
) -> tuple[list[Record], PollResult]:
    """Return the records and response for a heartbeat of a Kafka KIP-848 consumer.

    This joins the member if necessary, notes the partitions that it reports, and updates its assignment.
    Raises the errors of a Join. After STALE_MEMBER_EPOCH, the member drops all its partitions and joins
    again.
    """
    name = command.group
    member_id = command.member.member_id
    previous_poller = _validated_polling_state(state, command)
    join = Join(
        name,
        command.member,
        command.catalog,
        command.now_ms,
        holder_connected=command.is_instance_connected,
        is_polling=True,
        user=command.user,
    )
    records, _ = membership.decide_join(state, join)
    state = replay_all(state, records)
    member = state.groups[name].members[member_id]
    poller = _apply_reported_partitions(previous_poller, command)
    if released_partitions := tuple(
        partition for partition in member.revoking if not poller.may_read(partition)
    ):
        acknowledgement = AcknowledgeRevocation(name, member_id, member.epoch, released_partitions)
        release_records, _ = membership.decide_acknowledgement(state, acknowledgement)
        state = replay_all(state, release_records)
        records = records + release_records
    group = state.groups[name]
    member = group.members[member_id]
    if not poller.away:
        _check_offered_topics_exist(group, member, poller)
        poller = _withdraw_or_offer_partitions(member, poller)
    if records or poller != previous_poller:
        poller = _with_new_epoch(poller, Epoch(group.epoch + 1), command.member_epoch)
        records.append(MemberPolled(name, member_id, poller))
    is_settled = member.is_stable and not poller.offered and not poller.withdrawn
    assigned_partitions = tuple(sorted((*poller.offered, *poller.taken)))
    return records, PollResult(poller.epoch, assigned_partitions, is_settled, len(group.members))


def _validated_polling_state(state: CoordinatorState, command: PollingHeartbeat) -> Poller:
    """Validate a KIP-848 heartbeat's epoch, and return the member's `Poller`, or a new one at a join."""
    name = command.group
    member_id = command.member.member_id
    epoch = command.member_epoch
    group = state.groups.get(name)
    if (
        epoch == NO_EPOCH
        and not command.is_leaving_temporarily
        and (group is None or member_id not in group.members)
    ):
        return Poller()
    poller = require_member(state, name, member_id).poller
    if poller is None:
        raise GroupError(
            GroupErrorReason.INVALID_REQUEST,
            f"member id {member_id} of group {name} is that of a native consumer: choose another",
        )
    if epoch != NO_EPOCH and not poller.oldest_epoch <= epoch <= poller.epoch:
        raise GroupError(
            GroupErrorReason.STALE_MEMBER_EPOCH,
            f"epoch {epoch} of member {member_id} of group {name} is out of range:"
            f" {poller.oldest_epoch} to {poller.epoch}; it must join again",
        )
    if command.filled_in_at_epoch not in (NO_EPOCH, poller.epoch):
        raise GroupError(
            GroupErrorReason.STALE_CATALOG,
            f"another heartbeat of member {member_id} of group {name} was processed first: send it again",
        )
    return poller


def _apply_reported_partitions(poller: Poller, command: PollingHeartbeat) -> Poller:
    """Return the member's polling state, updated for the partitions that its heartbeat says it owns."""
    epoch = command.member_epoch
    reported_partitions = command.owned
    if command.is_leaving_temporarily:
        return poller if poller.away else Poller(poller.subscription, away=True)
    if epoch == NO_EPOCH:
        # This may be a delayed duplicate of an earlier request, so the member may still be reading.
        sent_partitions = (*poller.offered, *poller.taken, *poller.withdrawn)
        return Poller(command.subscription, withdrawn=dict.fromkeys(sent_partitions, _NEXT_EPOCH))
    offered_partitions = dict(poller.offered)
    confirmed_partitions = dict(poller.taken)
    first_sent_epochs = dict(poller.since)
    if reported_partitions is not None:
        for partition, change_epoch in poller.offered.items():
            if change_epoch <= epoch and partition in reported_partitions:
                del offered_partitions[partition]
                confirmed_partitions[partition] = _NEXT_EPOCH
        for partition, change_epoch in poller.taken.items():
            if change_epoch <= epoch and partition not in reported_partitions:
                del confirmed_partitions[partition]
                offered_partitions[partition] = _NEXT_EPOCH
        for partition, change_epoch in poller.withdrawn.items():
            if change_epoch <= epoch and partition not in reported_partitions:
                first_sent_epochs.pop(partition, None)
    return replace(
        poller,
        subscription=command.subscription,
        since=first_sent_epochs,
        offered=offered_partitions,
        taken=confirmed_partitions,
        withdrawn={
            partition: change_epoch
            for partition, change_epoch in poller.withdrawn.items()
            if partition in first_sent_epochs
        },
    )


def _check_offered_topics_exist(group: Group, member: Member, poller: Poller) -> None:
    """Raise STALE_MEMBER_EPOCH if the member has yet to confirm a partition of a topic that is gone.

    The topic was deleted or unsubscribed. The client no longer looks it up, so it might never confirm
    the partition.
    """
    names = set(member.info.subscription.topics)
    for partition in poller.offered:
        view = group.topics.get(partition.topic_id)
        if view is None or view.name not in names:
            raise GroupError(
                GroupErrorReason.STALE_MEMBER_EPOCH,
                f"member {member.info.member_id} of group {group.name} lost topic"
                f" {partition.topic_id} while it was taking it over: it must join again",
            )


def _withdraw_or_offer_partitions(member: Member, poller: Poller) -> Poller:
    """Return the member's polling state, updated for the partitions that the group now gives it.

    Partitions that the member has lost are withdrawn first. New ones are offered only when the member
    has released all of those.
    """
    grant_epochs = member.owned
    lost_partitions = {
        partition: _NEXT_EPOCH
        for partition in poller.taken
        if partition not in grant_epochs or grant_epochs[partition] > poller.since[partition]
    }
    if lost_partitions or poller.withdrawn:
        confirmed_partitions = {
            partition: change_epoch
            for partition, change_epoch in poller.taken.items()
            if partition not in lost_partitions
        }
        return replace(
            poller, taken=confirmed_partitions, withdrawn={**poller.withdrawn, **lost_partitions}
        )
    new_partitions = {
        partition: _NEXT_EPOCH for partition in grant_epochs if partition not in poller.since
    }
    return replace(
        poller,
        offered={**poller.offered, **new_partitions},
        since={**poller.since, **new_partitions},
    )


def _with_new_epoch(poller: Poller, epoch: Epoch, reported_epoch: Epoch) -> Poller:
    """Return the member's polling state at `epoch`, which also replaces each `_NEXT_EPOCH` placeholder.

    `reported_epoch` is the epoch in the member's heartbeat, and becomes the oldest valid one. It is 0 if
    the member has rejoined or has left temporarily, which invalidates all its earlier epochs.
    """
    first_sent_epochs, offered_partitions, confirmed_partitions, withdrawn_partitions = (
        {
            partition: epoch if change_epoch == _NEXT_EPOCH else change_epoch
            for partition, change_epoch in epochs_by_partition.items()
        }
        for epochs_by_partition in (poller.since, poller.offered, poller.taken, poller.withdrawn)
    )
    oldest_epoch = reported_epoch or epoch
    return Poller(
        poller.subscription,
        epoch,
        oldest_epoch,
        poller.away,
        first_sent_epochs,
        offered_partitions,
        confirmed_partitions,
        withdrawn_partitions,
    )
