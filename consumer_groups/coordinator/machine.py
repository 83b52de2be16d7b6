"""The state machine of one partition of `__consumer_offsets`, which turns commands into records.

| command | records | refused with |
|---|---|---|
| Join | GroupCreated, MemberJoined, TopicsResolved, EpochBumped, TargetAssigned, MembersReconciled | INVALID_*, UNKNOWN_*, STALE_*, INSTANCE_ID_IN_USE, GROUP_FULL, TOO_MANY_* |
| PollingHeartbeat | those of Join and AcknowledgeRevocation, MemberPolled | as Join |
| AcknowledgeRevocation | MembersReconciled | UNKNOWN_MEMBER, STALE_MEMBER_EPOCH |
| Leave, ExpireMember | MemberRemoved, EpochBumped, TopicsResolved, TargetAssigned, MembersReconciled | UNKNOWN_MEMBER (Leave) |
| TopicsChanged | TopicsResolved, PartitionsFenced, OffsetsForgotten, EpochBumped, TargetAssigned, MembersReconciled | UNKNOWN_GROUP, STALE_CATALOG, TOO_MANY_* |
| CommitOffsets | OffsetsCommitted | UNKNOWN_MEMBER, STALE_MEMBER_EPOCH, UNKNOWN_TOPIC, OFFSET_OUT_OF_RANGE, METADATA_TOO_LARGE, TOO_MANY_* |
| BatchedCommits | one OffsetsCommitted for each group | nothing; the response has each commit's refusal |
| NonMemberCommit | GroupCreated, OffsetsCommitted | GROUP_NOT_EMPTY, UNKNOWN_*, STALE_CATALOG, and as CommitOffsets |
| ResetOffsets | PartitionsFenced, OffsetsCommitted, EpochBumped, TargetAssigned, MembersReconciled | UNKNOWN_*, STALE_CATALOG, and as CommitOffsets |
| StageOffsets | GroupCreated, OffsetsStaged | as the commit of its kind of caller |
| ResolveStagedOffsets | StagingEnded, OffsetsCommitted, OffsetsStaged | nothing |
| DeleteOffsets, ExpireOffsets | OffsetsForgotten, GroupDeleted | UNKNOWN_GROUP, GROUP_SUBSCRIBED |
| DeleteGroup | GroupDeleted | UNKNOWN_GROUP, GROUP_NOT_EMPTY |
| ClassicJoin, ClassicSync, ClassicLeave, ClassicCommit | RebalanceBegan, ProtocolsOffered, GenerationBegan, AssignmentsSent, and some of the above | see `classic` |

The caller must append the records of one decision as one entry. A command that would change nothing
produces no records. A commit is followed by OffsetsStaged or StagingEnded if it removes staged offsets.

Invariant: `decide` and `replay` are pure, `replay` is total, and a group is the fold of its
records.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import assert_never

from consumer_groups.commands import (
    AcknowledgeRevocation,
    BatchedCommits,
    ClassicCommit,
    ClassicJoin,
    ClassicLeave,
    ClassicSync,
    Command,
    CommitOffsets,
    DeleteGroup,
    DeleteOffsets,
    ExpireMember,
    ExpireOffsets,
    Join,
    Leave,
    NonMemberCommit,
    PollingHeartbeat,
    ResetOffsets,
    ResolveStagedOffsets,
    StageOffsets,
    TopicsChanged,
)
from consumer_groups.coordinator import classic, codec, membership, offsets, polling, staging
from consumer_groups.coordinator.replay import replay
from consumer_groups.coordinator.state import CoordinatorState
from consumer_groups.records import Record
from consumer_groups.responses import Response


@dataclass(frozen=True, slots=True)
class GroupDecision:
    """The records that a command appends, and the response to return once they commit."""

    records: tuple[Record, ...]
    response: Response


class CoordinatorMachine:
    """The group coordinator as a replicated state machine.

    It has the methods of `replication.runtime.machine.StateMachine`, without importing it.
    """

    def initial(self) -> CoordinatorState:
        """Return the state of an empty log."""
        return CoordinatorState()

    def decide(self, state: CoordinatorState, command: Command) -> GroupDecision:
        """Return the command's records and response. Raises GroupError to refuse it."""
        records, response = _dispatch_command(state, command)
        return GroupDecision(tuple(records), response)

    def replay(
        self,
        state: CoordinatorState,
        record: Record,
        offset: int,
    ) -> CoordinatorState:
        """Return the coordinator's state after applying one record of its log."""
        return replay(state, record)

    def encode(self, record: Record) -> bytes:
        """Serialize a record for the log."""
        return codec.encode_record(record)

    def decode(self, data: bytes) -> Record:
        """Parse a record from the log. Raises UnreadableGroupState."""
        return codec.decode_record(data)

    def snapshot(self, state: CoordinatorState) -> bytes:
        """Serialize the whole state. Equal states give equal bytes."""
        return codec.encode_snapshot(state)

    def restore(self, data: bytes) -> CoordinatorState:
        """Rebuild the state from a snapshot. Raises UnreadableGroupState."""
        return codec.decode_snapshot(data)


def _dispatch_command(
    state: CoordinatorState, command: Command
) -> tuple[Sequence[Record], Response]:
    match command:
        case Join():
            return membership.decide_join(state, command)
        case PollingHeartbeat():
            return polling.decide_polling_heartbeat(state, command)
        case AcknowledgeRevocation():
            return membership.decide_acknowledgement(state, command)
        case Leave():
            return membership.decide_leave(state, command)
        case ExpireMember():
            return membership.decide_member_expiry(state, command)
        case TopicsChanged():
            return membership.decide_topics_changed(state, command)
        case CommitOffsets():
            return staging.supersede_staged_offsets(state, offsets.decide_commit(state, command))
        case NonMemberCommit():
            return staging.supersede_staged_offsets(
                state, offsets.decide_non_member_commit(state, command)
            )
        case ResetOffsets():
            return offsets.decide_offset_reset(state, command)
        case DeleteOffsets():
            return offsets.decide_delete_offsets(state, command)
        case ExpireOffsets():
            return offsets.decide_expire_offsets(state, command)
        case DeleteGroup():
            return offsets.decide_delete_group(state, command)
        case ClassicJoin():
            return classic.decide_join(state, command)
        case ClassicSync():
            return classic.decide_sync(state, command)
        case ClassicLeave():
            return classic.decide_leave(state, command)
        case ClassicCommit():
            return staging.supersede_staged_offsets(
                state, offsets.decide_classic_commit(state, command)
            )
        case BatchedCommits():
            return staging.supersede_staged_offsets(
                state, offsets.decide_batched_commits(state, command)
            )
        case StageOffsets():
            return staging.decide_stage_offsets(state, command)
        case ResolveStagedOffsets():
            return staging.decide_resolve_staged_offsets(state, command)
        case _:
            assert_never(command)
