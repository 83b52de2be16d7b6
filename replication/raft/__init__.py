"""The Raft core: one replica of one group, without I/O, clock or randomness.

The entry point is `RaftReplica.step(event) -> list[Effect]` in `replica`. `events` defines its
input, `effects` its output, and `messages` what replicas send to each other. The driver
(`replication/multiraft`) supplies the events and carries out the effects. Section numbers refer to
the Raft thesis.

| module | responsibility |
|---|---|
| `replica` | dispatching events, and changes of role |
| `readable` | the state that may be read between steps |
| `replica_state` | the state that all roles share: term, vote, log and commit position |
| `elections` | granting and counting votes |
| `recovery_epochs` | forced recovery after the permanent loss of a majority |
| `following` | the follower's handling of AppendEntries |
| `leadership` | the leader's commits, reads, transfers and membership changes |
| `replication_flow`, `progress` | what the leader sends to each peer |
| `term_table` | the term at each position, and where two logs diverge |
| `pending_writes` | how far the log is durable, allowing for truncations |
| `quorum`, `membership_change`, `reads`, `limits` | majorities, configurations, ReadIndex and limits |

The driver's duties
-------------------
1. Step one event at a time. Carry out all effects of a step, in order, before the next step. If an
   observer reacts by proposing, its proposal waits until then.
2. Pass each write effect to the log immediately, with its WriteSequence, so that reads see it.
   Writes become durable in that order. Report the newest durable write with WriteCompleted, after
   the step that requested it. If the log cannot accept a write (the disk is full or has failed),
   discard this core and its remaining effects, and build a new one from the recovered log.
3. Hold a `Send` until the write `after` is durable. Send immediately if `after` is 0 or already
   durable. A message may be sent late, and may be lost, duplicated or reordered, except as duty 5
   says. If the receiver is no longer in `membership` (a removed replica requested a vote), send the
   response to the node that the request came from, or drop it.
4. Carry out a `SendEntries` when the stream to the peer is up, immediately or later, and step
   EntriesSent in the same turn of the event loop. The AppendEntries carries the core's `term`,
   `commit_end` and `start.end` at that moment. If there is nothing to read, send nothing and report
   `last == previous`. Drop a SendEntries or BeginInstall if, in the meantime, the term has changed,
   the replica has stopped leading, or the peer has left `membership`. Send a proposal to the peers
   in `AppendProposal.send_to` while carrying out that effect.
5. AppendEntries and their responses either arrive in order, or the stream breaks. When it breaks,
   drop the waiting SendEntries and step PeerDisconnected. That step may emit a new SendEntries,
   which waits for the next stream. Do the same when the peer's node could not accept an
   AppendEntries. Drop responses that were sent on a stream that broke before the peer restarted.
6. Keep the timers. Step ElectionTimeout after a randomised time without contact from the leader,
   TransferExpired one election timeout after TransferLeadership, and CommitFlush a few milliseconds
   after NotifyCommit. Apply a timeout to reads, because a lost probe is not repeated.
7. Track the liveness of nodes, and pass `leader_live` with every message. Step:
   - LivePeersChanged whenever the set changes, and once after RoleChanged to leader;
   - LeaderHeartbeatReceived when a node heartbeat names a leader that this replica does not follow in that
     term;
   - HigherTermSeen when a peer rejects this replica's heartbeat;
   - LeaderAnnounced when a node announces that it leads the group in a later recovery epoch.
   Reject a heartbeat for which `ignores_sender` holds without revealing this replica's term.
8. Validate an AppendEntries before stepping it: its entries must be contiguous, and the first must
   begin at `previous`. `AppendReceived.first` refers to the message that was just stepped.
9. Step ForceMembership only at an operator's request, and only while no majority is live
   (`recovery_epochs`). For snapshot installs:
   - Eventually answer each BeginInstall with InstallSucceeded or InstallFailed. Back off before
     reporting a failure.
   - The receiver finishes an install only if the copy ends at or above its `commit_end`, or if it
     `needs_install`. It steps LogInstalled in the same turn in which the log is replaced, with no
     write effect of this core outstanding in between.
   - Step InstallRequested when part of the log can be repaired in no other way. Step it again if no copy
     arrives.
   - A receiver rejects a copy from a leader without `is_established_leader` if the receiver
     `needs_install`, or if its log extends beyond the copy and may still match the leader's. It
     rejects any copy if that log has more entries of the leader's term.
10. Step LogReleased when the log was trimmed for any reason other than LogStartCommitted. The
   entries below the new start are committed, even if this replica has not learned so since its
   process started.
11. A proposal that yields no AppendProposal was not accepted (see `accepts_proposals`). After a
   RoleChanged away from leader, the outcome of pending proposals is unknown. That RoleChanged
   always precedes the CommitAdvanced for entries with which another leader replaced them.

Departures from the thesis
--------------------------
- An entry can occupy several positions, and is identified by its exclusive end. An empty log ends at
  0.
- There are no ticks and no heartbeats per group. Nodes monitor each other, so an idle group costs
  nothing. A new commit position is therefore sent once (NotifyCommit, CommitFlush), and not with each
  heartbeat.
- Followers respond with their fsynced match position, so responses wait for the disk. The leader's
  own copy counts by the same rule. The leader sends AppendEntries before its own fsync (section
  10.2.1).
- A follower that rejects an append returns a hint from its term table, so the leader does not back
  up by one entry per round trip (section 5.3).
- An acknowledgement is harmless if it is sent late, after its entries were overwritten in a later
  term. It only states that the replica durably held those entries in that term. If this replica's
  vote elected the later leader, that leader has the entries too, because the vote came after the
  write. Otherwise the quorum that elected that leader and the quorum that committed the entries
  share another replica, to which the same argument applies. In contrast, it is *not* safe to match
  a write completion to the log by position (see `pending_writes`).
- A term contains a recovery epoch, so a group can abandon a majority that is permanently lost
  (`recovery_epochs`).
- A replica whose log was damaged (`needs_install`) does not vote, acknowledge or echo. A replica
  that may have forgotten its votes (`lost`) never does so again, unless a forced recovery accepts
  it as it is.
- A new voter must first be a learner that is replicating the log (section 4.2.1). A removed leader
  chooses a successor.

Scenarios
---------
The scripts in tests/scenarios/raft show, step by step, what each section of the thesis requires:

| section | scenario |
|---|---|
| 3.4 leader election | `election.txt`, `single_voter.txt` |
| 3.5 log replication, consistency check | `replication.txt`, `stale_answers.txt` |
| 3.6.1 election restriction | `election_restriction.txt` |
| 3.6.2 entries of earlier terms (figure 3.7) | `earlier_term_commit.txt` |
| 3.8 persisted state | `persistence.txt`, `truncated_writes.txt` |
| 3.10 leadership transfer | `transfer.txt` |
| 4.1, 4.3 membership, joint consensus | `joint_consensus.txt`, `joint_leader_change.txt` |
| 4.2.1 learners | `learners.txt` |
| 4.2.2 removing the leader | `removed_leader.txt` |
| 4.2.3 disruptive servers | `disruptive_servers.txt` |
| 5 copying a log | `install.txt`, `log_start.txt` |
| 6.2 CheckQuorum | `check_quorum.txt` |
| 6.4 linearizable reads | `read_index.txt` |
| 9.6 PreVote | `pre_vote.txt` |
| 10.2.1 pipelining, writing in parallel | `pipelining.txt` |
| forced recovery (`recovery_epochs`) | `forced_recovery.txt` |
| sending the commit position without heartbeats | `commit_news.txt` |
"""
