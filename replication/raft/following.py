"""The follower's side of log replication: handling AppendEntries (thesis sections 3.5 and 3.6).

Every entry below the commit position is in the log of every later leader (leader completeness), so it
is assumed to match without a comparison. Above the commit position, a position matches if this log
has an entry of that term that ends there (log matching). An entry is already present if this log
has the same term at the entry's first position, because the only leader of a term assigns each position
once.

Leader completeness does not hold across a forced recovery (`recovery_epochs`, rule 4). Until the
log has an entry of the leader's recovery epoch, all entries are compared. If the logs diverge below
the commit position, or cannot be compared there, the follower asks for a snapshot install.
"""

from __future__ import annotations

from replication.errors import invariant, raise_violation
from replication.raft.effects import AppendReceived
from replication.raft.messages import AppendEntries, AppendEntriesResponse
from replication.raft.recovery_epochs import recovery_epoch_of
from replication.raft.replica_state import RaftReplicaState
from replication.types import EntryMeta, LogPosition, Position


def receive_entries(state: RaftReplicaState, message: AppendEntries) -> None:
    """Handle an AppendEntries from the leader of the current term, and respond."""
    if state.needs_install:
        _reject_append(state, message, LogPosition(state.terms.start.term, state.terms.start.end))
        return
    terms = state.terms
    previous_entry_end = message.previous
    log_end = terms.end
    entries = message.entries
    is_new_recovery_epoch = recovery_epoch_of(log_end.term) < recovery_epoch_of(message.term)
    if is_new_recovery_epoch and not _can_keep_log_after_recovery(state, message):
        state.needs_install = True
        _reject_append(state, message, terms.start)
        return
    if previous_entry_end.end == log_end.end and previous_entry_end.term == log_end.term:
        first_new_index = 0
    elif previous_entry_end.end < state.commit_end or terms.has_matching_entry(previous_entry_end):
        first_new_index = _skip_known_entries(state, entries)
    else:
        last_possible_match = terms.last_possible_match(previous_entry_end)
        if last_possible_match is None or last_possible_match.end < state.commit_end:
            raise_violation(
                "a leader's log parts from this one below the commit",
                append=message,
                commit_end=state.commit_end,
                end=log_end,
            )
        _reject_append(state, message, last_possible_match)
        return
    match_end = entries[-1].end if entries else previous_entry_end.end
    if not is_new_recovery_epoch:
        match_end = max(match_end, state.commit_end)
    if first_new_index < len(entries):
        _append_new_entries(state, entries, first_new_index)
    writes = state.writes
    # Writes become durable in order, so the later of the two covers both.
    required_write = max(writes.write_covering(match_end), state.hard_state_write)
    state.send(
        AppendEntriesResponse(state.replica_id, message.sender, state.term, True, match_end),
        required_write,
    )
    commit_end = min(message.commit_end, match_end)
    if commit_end > state.commit_end:
        state.advance_commit(commit_end)


def request_install(state: RaftReplicaState) -> None:
    """Ask the leader, if there is one, to replace this log through a snapshot install."""
    if state.leader is not None:
        state.send(
            AppendEntriesResponse(
                state.replica_id,
                state.leader,
                state.term,
                accepted=False,
                wants_copy=True,
            ),
            state.hard_state_write,
        )


def _can_keep_log_after_recovery(state: RaftReplicaState, message: AppendEntries) -> bool:
    """Return whether a follower can keep its log when it first meets the leader after a forced recovery.

    It cannot if entries that the follower has committed or already deleted differ from the leader's.
    """
    terms = state.terms
    commit_end = state.commit_end
    previous_entry_end = message.previous
    if not terms.has_matching_entry(previous_entry_end):
        last_possible_match = terms.last_possible_match(previous_entry_end)
        return last_possible_match is not None and last_possible_match.end >= commit_end
    for entry in message.entries:
        if entry.base >= commit_end:
            break
        if terms.term_at(Position(entry.base + 1)) != entry.term:
            return False
    return True


def _skip_known_entries(state: RaftReplicaState, entries: tuple[EntryMeta, ...]) -> int:
    """Return the index of the first entry that this log lacks, and truncate conflicting entries."""
    terms = state.terms
    commit_end = state.commit_end
    for index, entry in enumerate(entries):
        if entry.end <= commit_end:
            continue
        if entry.base >= terms.end.end:
            return index
        if terms.term_at(Position(entry.base + 1)) != entry.term:
            state.truncate(entry.base)
            return index
    return len(entries)


def _append_new_entries(
    state: RaftReplicaState, entries: tuple[EntryMeta, ...], first_new_index: int
) -> None:
    terms = state.terms
    invariant(
        entries[first_new_index].base == terms.end.end,
        "entries do not connect to the log",
        entry=entries[first_new_index],
        end=terms.end,
    )
    term = entries[first_new_index].term
    has_control_entries = False
    for index in range(first_new_index, len(entries)):
        entry = entries[index]
        if entry.term != term:
            terms.append(term, entry.base)
            term = entry.term
        has_control_entries = has_control_entries or entry.control
    new_end = entries[-1].end
    terms.append(term, new_end)
    state.effects.append(AppendReceived(state.writes.append(new_end), first_new_index))
    if has_control_entries:
        for entry in entries[first_new_index:]:
            if entry.membership is not None:
                state.apply_membership(entry.base, entry.membership)
            if entry.log_start is not None:
                state.record_pending_log_start(entry.base, entry.log_start)


def _reject_append(
    state: RaftReplicaState, message: AppendEntries, retry_position_hint: LogPosition
) -> None:
    state.send(
        AppendEntriesResponse(
            state.replica_id,
            message.sender,
            state.term,
            accepted=False,
            hint=retry_position_hint,
            refused_end=message.previous.end,
            needs_install=state.needs_install,
        ),
        state.hard_state_write,
    )
