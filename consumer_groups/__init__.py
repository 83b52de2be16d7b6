"""The group coordinator and its assignors, written as pure state machines.

A consumer group divides the partitions of its topics among its members, and stores how far they
have read. In this package, "group" always means a consumer group. One `CoordinatorMachine` serves
one partition of `__consumer_offsets`, which holds many groups. A runtime, called "the caller" here,
runs it on that partition's leader.

This package makes decisions and keeps state, but has no clock, randomness or I/O. Times, ids,
topics and expired timers arrive in commands. Responses say what the caller must send to each
member.

| module | responsibility |
|---|---|
| `types` | ids, epochs and other basic types |
| `commands`, `records`, `responses` | the input, the stored log and the output |
| `errors`, `limits` | refusals and limits |
| `coordinator` | the state machine; start with the table in `coordinator.machine` |
| `assignors` | computing the target assignment |
| `patterns` | subscriptions by regular expression |
| `deadlines` | the timers that the caller keeps |

## The protocol (based on KIP-848)
The coordinator computes the assignment, and members only follow it. Each group has three kinds of
epoch, which share one scale:

| epoch | advances when |
|---|---|
| group epoch | a member joins, returns, leaves, expires or changes its subscription; topics change; committed offsets are reset |
| target epoch | the group epoch does, because the same decision computes the new target assignment |
| member epoch | the member gets as close to its target as it can: it is granted partitions, or has released all that were revoked |

If a new target does not change a member's partitions, the member is not notified and keeps its
epoch. When a member joins a group of 100, only those that must release a partition get a message.
(KIP-848 moves every member to every epoch.)

A rebalance begins when the group epoch advances and a new target is computed. A member that owns
partitions outside its target is asked to release them (`revoking`). It keeps its epoch, and is
granted nothing until it has acknowledged. A free partition is granted immediately, at the target
epoch. Any other partition is granted in the same decision that frees it, which happens when its
owner acknowledges, leaves, expires or is fenced. Throughout, members continue to read the
partitions that they keep.

A member's phase is derived from the state and is never stored:

| from | to | when |
|---|---|---|
| - | STABLE, WAITING | it joins |
| STABLE, WAITING | REVOKING | a new target takes a partition from it |
| REVOKING | STABLE, WAITING | it acknowledged the last revocation, or the partitions were fenced |
| WAITING | STABLE | the last partition that it waited for became free |
| STABLE | WAITING | a new target gives it partitions that others still own |
| any | removed | it leaves, or expires (session timeout, rebalance timeout, no progress) |

A revocation is never cancelled. If a newer target returns the partition to its owner, the owner
acknowledges first and then gets a new grant. A member therefore never has to guess which of two
crossing messages applies.

## Why ownership intervals are disjoint by epoch
Suppose that a member has owned partition p since a grant at epoch g, and that its member epoch is e
>= g. Everything that it does with p, it does under an epoch in [g, e].

1. While it owns p, e is at most the epoch of the last target in the unbroken run of targets that
   gave p to it. This is because e advances only when the member has nothing to release, or has just
   released it. It then advances to the newest target, which must contain p, or p would have to be
   released.
2. The next owner's grant has the epoch of a target that gives p to that owner, which is a later
   target. If p returns to the same member, it was released or fenced in between. After an
   acknowledgement the target is a later one, and fencing creates a new epoch.
3. The next interval therefore begins above e. No two intervals of p share an epoch, however
   messages are delayed and however many processes believe that they own p.

An offset commit names its member and an epoch. It is accepted only if the member owns the partition
(assigned or revoking) through a grant whose epoch is not above the named one. A commit from a
former owner, or one that was sent before a reset, is therefore refused. An acknowledgement is
accepted only at exactly the member's epoch. A partition is granted to a member at most once per
epoch, so an old acknowledgement cannot release a newer grant.

Epochs outlive their group. A recreated group begins above the epochs of all groups that this
coordinator has deleted.

## What is stored
The log and its snapshot contain:

- each group, its epochs, and the partition serial at its creation;
- the members, with their ids, subscriptions, assignors, timeouts and client details;
- the topics that the subscriptions resolve to, and the metadata version used to resolve them;
- the target assignment;
- the owner of each partition with the epoch of its grant, and the pending revocations;
- the committed offsets;
- the causes of the last 16 rebalances.

Records state results, so replay never runs an assignor.

The log does not contain the time of a member's last heartbeat, the open streams, how long a member
has made no progress, or how long a partition has had no owner. The caller keeps those in memory,
with the help of `deadlines`. A new leader knows none of them, and gives every member a full session
timeout. A heartbeat is a query and writes nothing.

## What the caller must do
1. Run commands through the log in order. Append the records of one decision as one entry, and
   reveal nothing about a decision before it is committed. Answer queries only while its leadership
   is confirmed.
2. Push `MemberNotifications.pushes` immediately, in the order of the decisions, and end the streams of
   `MemberNotifications.removed`. A push contains the whole assignment. A lost push is therefore repaired by the
   next one, or by `queries.current_assignment` when a heartbeat shows that the member has missed it.
3. Keep three timers per member: its session, its unacknowledged revocation (the rebalance timeout)
   and, if configured, its progress. Send ExpireMember when one expires. `deadlines.MemberDeadlines`
   implements these timers, given the current time.
4. When topics change, and once on becoming the leader, send TopicsChanged for each of
   `queries.groups_to_refresh`. If that is refused for too many topics or partitions, the group
   keeps its previous topics, and the caller raises an alarm. Periodically send ExpireOffsets for
   empty groups.

## What a member must do
1. Read a partition only once it is assigned, starting at its `commit`. Without a committed offset,
   start at the beginning of the log if the grant says so (`from_start`), and otherwise follow the
   member's own reset policy.
2. For a partition in `revoking`: stop reading, commit, and acknowledge with the member epoch. A
   commit names the epoch that the member had when it collected the offsets, not the epoch when it
   sends them.
3. Treat a partition as lost if it is no longer assigned or revoking, or if it is assigned under a
   different grant epoch. Drop it without committing.
4. On UNKNOWN_MEMBER, drop all partitions and join with a new member id and epoch 0. If the stream
   breaks, join again with the same id and the current epoch.
5. Stop delivering records if the session is not confirmed within the session timeout. Measure that
   on the member's own clock, from when it sent the last heartbeat that was answered.

## Members that poll
Kafka's consumers have no stream, and do not fulfil the duties above in this form.
`coordinator.polling` fulfils them on behalf of such a member, one heartbeat at a time. Each of its
steps advances the group epoch without changing the target.

## Static members
A member with an instance id that stops without leaving keeps its partitions until its session
expires. When it returns, it has a new member id. It takes over its predecessor's target and its
position in the join order, at a new epoch, in one decision that moves no other member's partitions.
While the predecessor is still connected, the new member is refused (INSTANCE_ID_IN_USE).

## Classic groups
Members that use Kafka's classic protocol assign partitions themselves (see `coordinator.classic`).
They use the same groups, committed offsets and timers as other members. A group never has classic
and other members at the same time.

## Transactions
Offsets that belong to a transaction are staged in their group, and are fenced like a commit (see
`coordinator.staging`). The transaction's marker commits or discards them. Until then, their group
does not expire, and they can be neither reset nor deleted.

Sources: KIP-848 (the protocol), KIP-211 (offset expiry), KIP-345 (static members), KIP-1251
(validating commits against the epoch of each partition's grant).
"""
