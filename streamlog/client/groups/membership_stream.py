"""A member's Membership stream, which is kept alive and reopened when the coordinator moves.

One task opens streams and receives. A second task per stream sends heartbeats, acknowledgements and
commits. A slow application delays neither. A coordinator is abandoned when its `FrozenNodeDetector` finds it
down, and in any case when it is silent for a third of the session, which leaves two thirds to find
the next one. `rebalance` applies the assignments.

Invariants:
- At most one stream is open.
- Only `join` is sent before the first assignment arrives.
- No commit is sent while the member is fenced.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from streamlog.client.connections.backoff import Backoff
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import NodeConnection, receive_until_closed
from streamlog.client.consume.fetcher import Fetcher
from streamlog.client.errors import (
    ClientError,
    ConnectionLost,
    PermissionDenied,
    closed_error,
    error_from_proto,
    error_from_transport,
)
from streamlog.client.groups.commits import OffsetCommitQueue
from streamlog.client.groups.coordinator_calls import GROUP_SERVICE, CoordinatorRouter
from streamlog.client.groups.member import LocalMemberState
from streamlog.client.groups.options import GroupOptions, MemberSubscription
from streamlog.client.groups.progress import ConsumerProgress
from streamlog.client.groups.rebalance import Rebalancer
from streamlog.client.groups.slow_records import SlowRecordTracker
from streamlog.client.log import LOG
from streamlog.client.tasks import Tasks
from streamlog.client.transport import TransportError, TransportStream
from streamlog.model.errors import Reason
from streamlog.v1 import group_service_pb2 as pb

REJOIN_MS_FIRST: Final = 20.0
REJOIN_MS_MAX: Final = 1_000.0
COMMIT_RETRY_MS: Final = 100.0
MEMBERSHIP_LOST_REASONS: Final = frozenset(
    {
        Reason.UNKNOWN_MEMBER.name,
        Reason.STALE_MEMBER_EPOCH.name,
        Reason.STREAM_REPLACED.name,
    }
)
"""The reasons that mean the member is unknown or replaced. It then rejoins with a new id."""


class _MembershipCall:
    """One open gRPC Membership call to the coordinator, with its heartbeat timer and what it has sent."""

    def __init__(self, stream: TransportStream, connection: NodeConnection) -> None:
        self.stream = stream
        self.connection = connection
        self.has_ended = False
        self.next_heartbeat_ms = 0.0
        self.subscription_sequence: int | None = None
        """The sequence number of the heartbeat that was sent after a new subscription.

        An answer to that heartbeat means that the coordinator has accepted the subscription.
        """
        self.leave_sent = False
        self.timer: asyncio.TimerHandle | None = None


class MembershipStream:
    """Exchanges the messages between a member and its coordinator."""

    def __init__(
        self,
        options: GroupOptions,
        member: LocalMemberState,
        commits: OffsetCommitQueue,
        calls: CoordinatorRouter,
        metadata: ClusterMetadata,
        tasks: Tasks,
        rebalancer: Rebalancer,
        progress: ConsumerProgress,
        fetcher: Fetcher,
    ) -> None:
        self._options = options
        self._member = member
        self._commits = commits
        self._calls = calls
        self._clock = metadata.environment.session_clock
        self._tasks = tasks
        self._policy = metadata.policy
        self._rebalancer = rebalancer
        self._progress = progress
        self._fetcher = fetcher
        self._backoff = Backoff(REJOIN_MS_FIRST, REJOIN_MS_MAX, metadata.environment.random)
        self._subscription = self._subscription_sent_in_join = options.subscription
        self._pending_subscription: tuple[MemberSubscription, asyncio.Future[None]] | None = None
        """A subscription that the coordinator has not accepted yet, and the future of its caller.
        """
        self._call: _MembershipCall | None = None
        self._sender_wakeup = commits.send_needed
        self._commit_retry_at_ms = 0.0
        self._leaving = False
        self._joined = asyncio.Event()
        self._ended = asyncio.Event()
        self._unreachable_since_ms: float | None = None
        self._attempt_started_ms = 0.0
        """When the latest attempt to open a Membership stream to the coordinator began.

        Refusals are timed by this and not by their arrival, because the process may have been suspended
        between the attempt and its answer.
        """
        self._refused_since_ms: float | None = None
        self._was_member = False
        self._slow_record_tracker = SlowRecordTracker()

    def start(self) -> None:
        """Join the consumer group, and stay in it in the background."""
        self._tasks.start(self._run())

    async def subscribe(self, subscription: MemberSubscription) -> None:
        """Send a new subscription to the coordinator, and wait until it is accepted.

        An earlier change that is still pending is awaited first. Raises ClientError if it is refused.
        """
        if self._pending_subscription is not None:
            await asyncio.wait([self._pending_subscription[1]])
        acceptance_future = asyncio.get_running_loop().create_future()
        self._pending_subscription = subscription, acceptance_future
        if self._call is not None:
            self._call.subscription_sequence = None
        self._sender_wakeup.set()
        await acceptance_future

    async def leave(self, timeout_ms: float) -> bool:
        """Leave the consumer group, waiting for a new coordinator if necessary.

        Return False if no coordinator received the request in time.
        """
        if self._call is None and not self._member.epoch:
            return False
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                while not self._member.is_joined and not self._ended.is_set():
                    self._joined.clear()
                    await self._joined.wait()
                self._leaving = True
                self._sender_wakeup.set()
                await self._ended.wait()
        except TimeoutError:
            return False
        return True

    def stop(self) -> None:
        """End the stream. The member stays in the consumer group until its session expires."""
        self._leaving = True
        self._fail_pending_subscription(closed_error("consumer"))
        call = self._call
        if call is not None:
            call.has_ended = True
            call.stream.cancel()

    # Receiving.

    async def _run(self) -> None:
        self._unreachable_since_ms = self._clock.monotonic_ms()
        while not self._leaving:
            error = await self._run_one_stream()
            self._commits.on_stream_lost()
            if self._leaving:
                break
            pause_ms = self._on_stream_ended(error)
            if pause_ms is None:
                break
            await asyncio.sleep(pause_ms / 1_000)
        self._ended.set()
        self._joined.set()

    async def _run_one_stream(self) -> ClientError:
        """Open a stream to the coordinator, and handle its messages. Return the error that ends it."""
        self._attempt_started_ms = self._clock.monotonic_ms()
        try:
            call = await self._open_and_join()
        except ClientError as error:
            return error
        self._tasks.start(self._send_loop(call))
        on_response = partial(self._on_response, call)
        end_error = await receive_until_closed(
            call.stream, call.connection, pb.MemberResponse, on_response
        )
        call.has_ended = True
        self._call = None
        self._sender_wakeup.set()
        call.stream.cancel()
        if isinstance(end_error, ConnectionLost):
            call.connection.forget_handshake()
        return end_error

    async def _open_and_join(self) -> _MembershipCall:
        """Open a stream to the coordinator, and send the join. Raises ClientError."""
        connection = await self._calls.find_coordinator(self._options.group)
        call = _MembershipCall(await connection.stream(GROUP_SERVICE + "Membership"), connection)
        self._member.on_join_sent(self._clock.monotonic_ms())
        self._subscription_sent_in_join = (
            self._subscription
            if self._pending_subscription is None
            else self._pending_subscription[0]
        )
        try:
            await call.stream.send(
                self._join_request(self._subscription_sent_in_join).SerializeToString()
            )
        except TransportError as failure:
            connection.forget_handshake()
            raise error_from_transport(failure, connection.address) from None
        call.next_heartbeat_ms = self._clock.monotonic_ms() + self._member.heartbeat_interval_ms
        self._call = call
        return call

    def _join_request(self, subscription: MemberSubscription) -> pb.MemberRequest:
        options = self._options
        member = self._member
        return pb.MemberRequest(
            join=pb.MemberJoin(
                group=options.group,
                member_id=member.member_id,
                instance_id=options.instance_id,
                topics=subscription.topics,
                pattern=subscription.pattern,
                assignor=options.assignor,
                session_timeout_ms=options.session_timeout_ms,
                rebalance_timeout_ms=options.rebalance_timeout_ms,
                client_id=options.client_id,
                member_epoch=member.epoch,
                grants=[
                    pb.HeldGrant(
                        topic_id=topic_id,
                        partition=partition,
                        grant_epoch=owned_partition.grant_epoch,
                    )
                    for (topic_id, partition), owned_partition in member.owned_by_id.items()
                ],
            )
        )

    def _on_response(self, call: _MembershipCall, response: pb.MemberResponse, _: int) -> None:
        if call.has_ended:
            return
        match response.WhichOneof("response"):
            case "assignment":
                self._on_assignment(call, response.assignment)
            case "heartbeat":
                self._member.on_heartbeat_answered(response.heartbeat.sequence)
                if response.heartbeat.sequence == call.subscription_sequence:
                    self._on_subscription_accepted()
                self._fetcher.wake()  # A member that was fenced may return records again.
                self._sender_wakeup.set()
            case "commit":
                self._on_commit_response(call, response.commit)
            case "error":
                self._on_error_response(call, error_from_proto(response.error))
            case None:
                pass  # Ignore a kind of message that only newer nodes know.

    def _on_assignment(self, call: _MembershipCall, assignment: pb.MemberAssignment) -> None:
        is_first_assignment = not self._member.is_joined
        change = self._member.apply_assignment(assignment, self._clock.monotonic_ms())
        if is_first_assignment:
            self._was_member = True
            self._rebalancer.unreachable_error = None
            self._joined.set()
            self._unreachable_since_ms = self._refused_since_ms = None
            self._backoff.reset()
            call.next_heartbeat_ms = self._clock.monotonic_ms() + self._member.heartbeat_interval_ms
            self._check_timers(call)
            if (
                self._pending_subscription is not None
                and self._pending_subscription[0] is self._subscription_sent_in_join
            ):
                self._on_subscription_accepted()
        self._member.unacknowledged_releases.update(dict.fromkeys(change.given_up))
        self._rebalancer.changed(change)
        self._sender_wakeup.set()

    def _on_subscription_accepted(self) -> None:
        if self._pending_subscription is not None:
            (self._subscription, acceptance_future), self._pending_subscription = (
                self._pending_subscription,
                None,
            )
            if not acceptance_future.done():
                acceptance_future.set_result(None)

    def _fail_pending_subscription(self, error: ClientError) -> bool:
        """Make a waiting `subscribe` call raise `error`, and return whether there was such a call.

        The member keeps its previous subscription.
        """
        if self._pending_subscription is None:
            return False
        (_, acceptance_future), self._pending_subscription = self._pending_subscription, None
        if not acceptance_future.done():
            acceptance_future.set_exception(error)
        return True

    def _on_commit_response(self, call: _MembershipCall, answer: pb.MemberCommitAnswer) -> None:
        error = error_from_proto(answer.error) if answer.HasField("error") else None
        if not self._commits.on_response(answer.sequence, error):
            pause_ms = max(COMMIT_RETRY_MS, 0 if error is None else error.retry_after_ms)
            self._commit_retry_at_ms = self._clock.monotonic_ms() + pause_ms
            self._check_timers(call)

    def _on_error_response(self, call: _MembershipCall, error: ClientError) -> None:
        """Handle an error that the coordinator sent without ending the stream.

        If it refuses a new subscription, wait for the missing topic or fail the `subscribe` call. If it
        refuses the acknowledgement of a revocation, do nothing, because a new assignment follows.
        """
        if call.subscription_sequence is not None and (
            self._subscribe_to_missing_topic(error) or self._fail_pending_subscription(error)
        ):
            call.subscription_sequence = None
            self._sender_wakeup.set()

    def _subscribe_to_missing_topic(self, error: ClientError) -> bool:
        """Return whether to wait for a missing topic, and if so subscribe to it by pattern.

        A topic that the member already read is always awaited, because it may be recreated while
        the member is away. A new topic is awaited only with `wait_for_topics`.
        """
        missing_topic = error.metadata.get("topic", "").strip("'")
        pending_subscription = (
            None if self._pending_subscription is None else self._pending_subscription[0]
        )
        subscription = pending_subscription or self._subscription
        should_wait_for_topics = self._options.wait_for_topics
        if (
            error.reason != Reason.UNKNOWN_TOPIC.name
            or missing_topic not in subscription.topics
            or not (should_wait_for_topics or (pending_subscription is None and self._was_member))
        ):
            return False
        LOG.warning("topic_awaited", extra={"group": self._options.group, "topic": missing_topic})
        if self._pending_subscription is None:
            self._subscription = subscription.with_topic_as_pattern(missing_topic)
        else:
            self._pending_subscription = (
                subscription.with_topic_as_pattern(missing_topic),
                self._pending_subscription[1],
            )
        return True

    def _on_stream_ended(self, error: ClientError) -> float | None:
        """Handle the error that ended the stream to the coordinator.

        Return the milliseconds to wait before joining again, or None to give up.
        """
        now_ms = self._clock.monotonic_ms()
        was_joined = self._member.is_joined
        self._member.is_joined = False
        if error.reason in MEMBERSHIP_LOST_REASONS:
            self._on_membership_lost(error)
            return self._backoff.next_delay_ms()
        if error.reason == Reason.INSTANCE_ID_IN_USE.name:
            return self._on_instance_id_in_use(error)
        if not error.retriable:
            return self._on_join_refused(error)
        self._calls.on_call_failed(self._options.group, error)
        self._refused_since_ms = None
        if was_joined or self._unreachable_since_ms is None:
            self._unreachable_since_ms = now_ms
        if now_ms - self._unreachable_since_ms >= self._policy.total_timeout_ms:
            self._unreachable_since_ms = now_ms
            self._rebalancer.unreachable(error)
        if was_joined and error.reason == Reason.NOT_LEADER.name:
            return 0.0  # The error named the new coordinator.
        return max(self._backoff.next_delay_ms(), error.retry_after_ms)

    def _on_membership_lost(self, error: ClientError) -> None:
        LOG.warning(
            "group_membership_lost",
            extra={
                "group": self._options.group,
                "member_id": self._member.member_id,
                "reason": error.reason,
            },
        )
        change = self._member.reset_membership()
        self._commits.refuse_all(error)
        self._rebalancer.changed(change)

    def _on_instance_id_in_use(self, error: ClientError) -> float | None:
        """Handle a join that was refused because another member has the instance id.

        The join is retried for one session timeout. A predecessor that has just died expires within
        that time, and a member that outlasts it is alive.
        """
        is_first_refusal = self._refused_since_ms is None
        refused_for_ms = self._join_refused_for_ms()
        if is_first_refusal:
            LOG.warning(
                "group_instance_in_use",
                extra={"group": self._options.group, "instance_id": self._options.instance_id},
            )
        if refused_for_ms > self._member.session_timeout_ms:
            self._fail_permanently(error)
            return None
        return max(self._backoff.next_delay_ms(), error.retry_after_ms)

    def _on_join_refused(self, error: ClientError) -> float | None:
        if self._subscribe_to_missing_topic(error):
            return 0.0
        # A denied change of subscription ends the stream. The next stream shows whether the old
        # subscription is still allowed.
        is_new_subscription_refused = self._pending_subscription is not None and (
            self._pending_subscription[0] is self._subscription_sent_in_join
            or isinstance(error, PermissionDenied)
        )
        if is_new_subscription_refused and self._was_member:
            self._fail_pending_subscription(error)
            return 0.0
        is_topic_unknown = error.reason == Reason.UNKNOWN_TOPIC.name
        if is_topic_unknown and self._join_refused_for_ms() < self._policy.unknown_topic_wait_ms:
            # The coordinator may not know a very new topic yet.
            return self._backoff.next_delay_ms()
        self._fail_permanently(error)
        return None

    def _join_refused_for_ms(self) -> float:
        """Return how long the coordinator has been refusing to let this member join.

        The time runs from the first refusal to the start of the latest attempt.
        """
        if self._refused_since_ms is None:
            self._refused_since_ms = self._clock.monotonic_ms()
        return self._attempt_started_ms - self._refused_since_ms

    def _fail_permanently(self, error: ClientError) -> None:
        error.fatal = True
        error.retriable = False
        change = self._member.reset_membership()
        self._commits.refuse_all(error)
        self._fail_pending_subscription(error)
        self._rebalancer.changed(change)
        self._rebalancer.on_member_refused(error)

    # Sending.

    async def _send_loop(self, call: _MembershipCall) -> None:
        self._check_timers(call)
        try:
            while not call.has_ended:
                self._sender_wakeup.clear()
                for request in self._due_requests(call, self._clock.monotonic_ms()):
                    await call.stream.send(request.SerializeToString())
                await self._sender_wakeup.wait()
        except TransportError:
            call.stream.cancel()  # `receive` says why.
        finally:
            if call.timer is not None:
                call.timer.cancel()

    def _check_timers(self, call: _MembershipCall) -> None:
        """Wake the sender when a heartbeat is due, and cancel the stream of a silent coordinator.

        This works even while a send is blocked. It needs one timer per heartbeat, however many
        commits there are.
        """
        if call.timer is not None:
            call.timer.cancel()
        if call.has_ended:
            return
        now_ms = self._clock.monotonic_ms()
        if self._member.is_coordinator_silent(now_ms):
            call.stream.cancel()
            return
        self._sender_wakeup.set()
        due_times_ms = (
            call.next_heartbeat_ms,
            self._commit_retry_at_ms,
            now_ms + self._member.heartbeat_interval_ms,
        )
        # A timer that fires a little early must not make this spin.
        wait_ms = max(
            min(due_at_ms for due_at_ms in due_times_ms if due_at_ms > now_ms) - now_ms, 1.0
        )
        call.timer = asyncio.get_running_loop().call_later(
            wait_ms / 1_000, self._check_timers, call
        )

    def _due_requests(self, call: _MembershipCall, now_ms: float) -> list[pb.MemberRequest]:
        """Return the requests that are due for the coordinator, such as a heartbeat, in sending order."""
        member = self._member
        requests = []
        if not member.is_joined:
            if now_ms >= call.next_heartbeat_ms:  # The join has yet to be answered.
                call.next_heartbeat_ms = now_ms + member.heartbeat_interval_ms
            return []
        if self._pending_subscription is not None and call.subscription_sequence is None:
            requests.append(self._join_request(self._pending_subscription[0]))
            requests.append(self._heartbeat_request(call, now_ms))
            call.subscription_sequence = requests[-1].heartbeat.sequence
        elif now_ms >= call.next_heartbeat_ms:
            requests.append(self._heartbeat_request(call, now_ms))
        if now_ms >= self._commit_retry_at_ms and not member.is_fenced(now_ms):
            commit = self._commits.next()
            if commit is not None:
                requests.append(
                    pb.MemberRequest(
                        commit=pb.MemberCommit(
                            sequence=commit.sequence,
                            member_epoch=commit.epoch,
                            offsets=commit.message(),
                        )
                    )
                )
        if member.unacknowledged_releases:
            released_ids = member.unacknowledged_releases
            member.unacknowledged_releases = {}
            requests.append(
                pb.MemberRequest(
                    acknowledge=pb.MemberAcknowledge(
                        member_epoch=member.epoch,
                        revoked=[
                            pb.GroupPartition(topic_id=topic_id, partition=partition)
                            for topic_id, partition in released_ids
                        ],
                    )
                )
            )
        if self._leaving and not call.leave_sent:
            call.leave_sent = True
            requests.append(pb.MemberRequest(leave=pb.MemberLeave()))
        return requests

    def _heartbeat_request(self, call: _MembershipCall, now_ms: float) -> pb.MemberRequest:
        call.next_heartbeat_ms = now_ms + self._member.heartbeat_interval_ms
        sequence, epoch, assigned_count = self._member.next_heartbeat(now_ms)
        unfinished_records_source = self._rebalancer.listener or self._progress
        return pb.MemberRequest(
            heartbeat=pb.MemberHeartbeat(
                sequence=sequence,
                member_epoch=epoch,
                assigned_count=assigned_count,
                handled_count=self._progress.handled_count(),
                held=self._slow_record_tracker.next(
                    unfinished_records_source, self._member.owned_by_name
                ),
            )
        )
