"""Runs one MQTT hub, for as long as this node leads the hub's partition.

The hub works in rounds. A round applies the waiting operations in memory, commits the changed state
as one record, and then sends the answers and the notifications. Operations that arrive meanwhile
share the next round.

Invariant: only the task that runs the rounds changes the hub's stored state, which is its rows.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final

from replication.errors import ReplicationError, invariant
from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.messaging.catalog.leader import CatalogReplica, log_failure
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.catalog.router import DELAY
from streamlog.messaging.hub import operations
from streamlog.messaging.hub.rows import HubSession, HubWork, ResultT
from streamlog.messaging.hub.send_queues import HUB_MEMBER_IDS
from streamlog.messaging.hub.sessions import HubState
from streamlog.messaging.hub.spill import MailboxLog, MailboxSpiller
from streamlog.messaging.hub.subscriptions import HubServices
from streamlog.messaging.transport.destinations import DestinationWriters
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB, hub_of_destination
from streamlog.messaging.transport.writers import (
    BatchStamp,
    ProducerEpochs,
    Refusals,
    is_transient_refusal,
)
from streamlog.messaging.v1 import catalog_pb2
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.waiting import ChangeSignal
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, CatalogBinding
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import from_proto

STEPS_PER_YIELD: Final = 200
"""The event loop gets a turn after this many steps of work."""
ROUND_STEPS: Final = 4_000
ROUND_BYTES: Final = 1 << 20
"""The size of changes at which a hub stops applying further operations, and commits what it has.

ROUND_STEPS limits the work before a commit in the same way.
"""
CLEANUP_INTERVAL_S: Final = 0.25
POLL_S: Final = 2.0
RETRY_S: Final = 0.1
COMMIT_FAILURE_LOG_DELAY_MS: Final = 1_000
"""A commit may fail for this long without a log line, as it does when the leader changes."""
LOG_EVERY_MS: Final = 60_000

_LOG = logging.getLogger(__name__)


class Hub:
    """Keeps a share of the MQTT sessions and delivers their messages, while this node leads their log.

    It works in *rounds*. Each round applies the waiting work in memory, commits the changes as one
    record, and only then answers. An instance lasts for one Raft term. Its coroutines raise
    StreamlogError.
    """

    def __init__(
        self,
        state: HubState,
        replica: CatalogReplica,
        mirror: CatalogMirror,
        destinations: DestinationWriters,
        hub_clients: HubClients,
        epochs: ProducerEpochs,
        clock: Clock,
        log: MailboxLog,
        node: HubServices,
    ) -> None:
        self.state = state
        self.number = replica.hub
        self._replica = replica
        self._catalog_leader = replica.leader_state()
        self._term = replica.term
        self._mirror = mirror
        self._destinations = destinations
        self._hub_clients = hub_clients
        self._producer_epochs = epochs
        self._clock = clock
        self._routes = state.subscriptions.routes
        self._tasks = TaskOwner(log_failure)
        self._pending_work: deque[tuple[HubWork[Any], asyncio.Future[Any]]] = deque()
        self.changes = ChangeSignal()
        self._round_step_count = 0
        self._has_ended = False
        self._services = node
        self.spiller = MailboxSpiller(self, log, partial(node.check_disk, self.number))
        self.forwarding_since_ms: dict[CatalogBinding, float] = {}
        """The monotonic time since which each destination has been sent its current batch of messages.

        A destination is a topic, a queue or another hub. It is listed only until it has answered.
        """
        self.deleted_vhosts: dict[str, None] = {}
        self.deleted_users: dict[str, None] = {}
        """The deleted users whose sessions the hub removes before it applies any further operation.

        It does so even if a user of the same name exists again. `deleted_vhosts` does the same for virtual
        hosts.
        """
        self.ended_guests: dict[HubSession, None] = {}
        self.is_user_metadata_current = False
        """Whether the node's metadata about users has caught up since this hub started."""

    @property
    def cannot_be_deposed(self) -> bool:
        """Whether this hub is certain to lead without asking anybody, because its log has no other voter."""
        group = self._replica.group
        membership = group.membership
        return (
            len(membership.voters) == 1
            and not membership.old_voters
            and group.membership_committed
            and group.is_established_leader
            and group.term == self._term
        )

    async def run_in_round(self, work: HubWork[ResultT], *, confirms: bool = False) -> ResultT:
        """Run the generator `work` as part of the hub's next commit, and then return its result.

        The work must not raise. It is skipped if the caller is cancelled before it begins. With
        `confirms`, a majority confirms that this hub still leads, even if nothing has changed.
        """
        self._check_running()
        work = self._with_forced_commit(work) if confirms else work
        self._pending_work.append(
            (work, result_future := asyncio.get_running_loop().create_future())
        )
        self.changes.notify()
        result: ResultT = await result_future
        self._check_running()
        return result

    def _with_forced_commit(self, work: HubWork[ResultT]) -> HubWork[ResultT]:
        """Wrap `work` so that the hub commits afterwards, even if nothing has changed.

        The commit proves that this node still leads the hub.
        """
        self.state.must_commit = True
        return (yield from work)

    async def apply_batch(self, request: pb.TellRequest) -> pb.TellResponse:
        """Apply a batch of operations from a node or another hub."""
        self._check_node_registered(request.member)
        await self.spiller.apply_back_pressure()
        return await self.run_in_round(
            operations.apply_batch(self.state, request, self._is_round_full)
        )

    async def poll_notifications(self, request: pb.ListenRequest) -> pb.ListenResponse:
        """Wait up to POLL_S for a node's next notifications, and return them."""
        self._check_node_registered(request.member)
        send_queue = self.state.send_queues[request.member]
        if request.generation > send_queue.generation:
            send_queue.generation = request.generation
            await self.run_in_round(self.state.resend_in_flight(send_queue))
            return pb.ListenResponse(begins_again=True)
        if request.generation == send_queue.generation:
            send_queue.mark_dispatched()
        await self.changes.wait_until(lambda: send_queue.committed_count or self._has_ended, POLL_S)
        if request.generation < send_queue.generation:
            raise leader_unavailable_error("the node has given up on this call")
        return send_queue.take_response()

    def _check_node_registered(self, member_id: int) -> None:
        if member_id not in HUB_MEMBER_IDS and not self._mirror.has_member(member_id):
            raise leader_unavailable_error("the node is not a member of the messaging catalog")

    def _check_running(self) -> None:
        if self._has_ended:
            raise StreamlogError(Reason.LEADERSHIP_LOST, "the messaging hub has a new leader")

    # The rounds.

    async def run(
        self, background_tasks: Iterable[Callable[[Hub], Coroutine[Any, Any, None]]]
    ) -> None:
        """Apply and commit the hub's operations, and run its background tasks, until this is cancelled.

        This node's copy of the messaging catalog must be up to date.
        """
        self._reconcile_routes()
        self._tasks.start(self._sync_routes(), "routes of the hub")
        for task in self.spiller.background_tasks():
            self._tasks.start(task, "the hub's messages on disk")
        for background_task in background_tasks:
            self._tasks.start(background_task(self), "a duty of the hub")
        try:
            while True:
                is_idle = not (
                    self.state.rows.by_number or self.state.send_queues or self._routes.has_unused
                )
                await self.changes.wait_until(
                    lambda: self._pending_work, None if is_idle else CLEANUP_INTERVAL_S
                )
                await self._mirror.changes.wait_until(lambda: self._mirror.is_current)
                await self._run_round()
        finally:
            self._has_ended = True
            self.changes.notify()
            self._resolve_work_futures([None] * len(self._pending_work))
            await self._tasks.stop()

    async def _run_round(self) -> None:
        """Apply the waiting work, commit its changes as one record, and then send the results.

        The results are the answers to the callers, and the notifications for MQTT connections.
        """
        state = self.state
        results = list[object]()
        state.rows.now_ms = self._clock.wall_ms()
        state.must_commit = False
        self._round_step_count = 0
        limits = self._services.mailbox_limits()
        state.mailboxes.limit_bytes, state.mailboxes.refuses_when_full, self.spiller.is_enabled = (
            limits
        )
        await self._run_steps(self._clean_up())
        self._round_step_count = state.rows.changed_bytes = (
            0  # The clients get their turn in any case.
        )
        while (
            len(results) < len(self._pending_work)
            and not self._is_round_full()
            and self._mirror.is_current
        ):
            work, result_future = self._pending_work[len(results)]
            results.append(None if result_future.done() else await self._run_steps(work))
        change = await self._run_steps(state.rows.take_change())
        if change.rows.numbers or state.must_commit:
            await self._commit_until_done(change)
        for send_queue in state.send_queues.values():
            send_queue.mark_committed()
        state.subscriptions.has_uncommitted_changes = False
        self._resolve_work_futures(results)
        while state.forwards.new_destinations:
            destination = state.forwards.new_destinations.pop()
            forward_messages = (
                self._forward_to_hub
                if destination.kind == SUBSCRIBERS
                else self._forward_to_destination
            )
            self._tasks.start(forward_messages(destination), "forwards of the hub")
        self.changes.notify()

    def _is_round_full(self) -> bool:
        return self._round_step_count >= ROUND_STEPS or self.state.rows.changed_bytes >= ROUND_BYTES

    async def _run_steps(self, work: HubWork[ResultT]) -> ResultT:
        """Run a generator of work to its end, letting the event loop run now and then."""
        try:
            while True:
                next(work)
                self._round_step_count += 1
                if not self._round_step_count % STEPS_PER_YIELD:
                    await asyncio.sleep(0)
        except StopIteration as stop_iteration:
            result: ResultT = stop_iteration.value
            return result

    async def _commit_until_done(self, change: catalog_pb2.Change) -> None:
        """Commit a change to the hub's log, and retry until that succeeds.

        An empty change only confirms that this node still leads the hub.
        """
        next_log_ms = self._clock.monotonic_ms() + COMMIT_FAILURE_LOG_DELAY_MS
        while True:
            try:
                is_accepted = await self._replica.execute(change)
            except (StreamlogError, ReplicationError) as error:
                if (now_ms := self._clock.monotonic_ms()) >= next_log_ms:
                    next_log_ms = now_ms + LOG_EVERY_MS
                    reason = error.message if isinstance(error, StreamlogError) else str(error)
                    _LOG.warning("hub_commit_failed", extra={"reason": reason})
            else:
                invariant(bool(is_accepted), "the hub's rows have another writer")
                return
            await asyncio.sleep(RETRY_S)

    def _resolve_work_futures(self, results: list[Any]) -> None:
        for result in results:
            if not (result_future := self._pending_work.popleft()[1]).done():
                result_future.set_result(result)

    def _clean_up(self) -> HubWork[None]:
        """Remove the data of deleted users, virtual hosts and nodes, and handle expiries and wills."""
        state = self.state
        vhosts = self._mirror.topology.vhosts
        self._routes.expire_unused(state.rows.now_ms)
        removed_vhosts = [
            vhost for vhost in (*state.by_vhost, *state.retained.by_vhost) if vhost not in vhosts
        ]
        removed_vhosts = [*removed_vhosts, *self.deleted_vhosts]
        self.deleted_vhosts = {}
        for vhost in removed_vhosts:
            yield from state.remove_vhost(vhost)
        while self.deleted_users:
            yield from state.remove_user(self.deleted_users.popitem()[0])
        while self.ended_guests:
            if (guest := self.ended_guests.popitem()[0]) in state.guests:
                yield from state.end(guest, leader_unavailable_error("the session has ended"))
        state.subscriptions.retained_watches.forget_unused()
        for member, send_queue in list(state.send_queues.items()):
            if not (send_queue.is_hub or self._mirror.has_member(member)):
                yield from state.remove_node(member, self._is_round_full)
        while not self._is_round_full() and (row := state.rows.take_due_row()):
            yield from state.handle_due_row(row)

    # Background tasks.

    def _reconcile_routes(self) -> None:
        """Compare the catalog's bindings to this hub with the hub's subscriptions, after an election.

        Schedule the declaration of the missing bindings, and the removal of the unused ones.
        """
        topology = self._mirror.topology
        used_routes = self.state.subscriptions.by_route
        binding_entry_keys = [
            key
            for vhost in topology.vhosts
            for key in topology.dependent_keys(SUBSCRIBERS, vhost, "")
        ]
        entries = map(topology.entries.get, binding_entry_keys)
        hub_bindings = [
            entry
            for entry in entries
            if isinstance(entry, CatalogBinding) and hub_of_destination(entry) == self.number
        ]
        declared_routes = {(binding.vhost, binding.key): None for binding in hub_bindings}
        self._routes.schedule_removal(
            [route for route in declared_routes if route not in used_routes], self._clock.wall_ms()
        )
        self._routes.to_declare |= {
            route: "" for route in used_routes if route not in declared_routes
        }

    async def _sync_routes(self) -> None:
        """Keep declaring and deleting the catalog bindings that route messages to this hub's subscribers."""
        for stamp_sequence in count(step=2):
            await self.changes.wait_until(lambda: self._routes.has_pending_changes)
            try:
                errors = await self._apply_route_commands(
                    commands := self._routes.next_commands(), stamp_sequence
                )
            except StreamlogError:
                await asyncio.sleep(RETRY_S)
                continue
            for command, error in zip(commands, errors, strict=True):
                refusal = error if isinstance(error, StreamlogError) else None
                self._routes.report_outcome(*command, refusal, self._clock.wall_ms())

    async def _apply_route_commands(
        self, commands: list[tuple[catalog_pb2.Action, CatalogBinding]], stamp_sequence: int
    ) -> Sequence[object]:
        """Declare or delete the catalog bindings that route messages to this hub.

        Each command is tied to this term, so that a former leader or a delayed command cannot delete a
        binding that is needed.
        """
        if self.number == CENTRAL_HUB:  # The central hub shares its term with the catalog.
            outcomes = await self._catalog_leader.execute_all(commands)
            await self._mirror.wait_for_version(self._replica.state.version)
            return outcomes

        async def apply(action: catalog_pb2.Action, binding: CatalogBinding) -> object:
            stamp = (
                self._term,
                (stamp_sequence + 1 if action == catalog_pb2.ACTION_DECLARE else stamp_sequence),
            )
            try:
                return await self._mirror.execute(action, binding._replace(stamp=stamp))
            except StreamlogError as error:
                return error

        return await asyncio.gather(*[apply(*command) for command in commands])

    async def _forward_to_hub(self, destination: CatalogBinding) -> None:
        forwards = self.state.forwards
        hub_client = self._hub_clients[hub_of_destination(destination)]

        def finish(answer: pb.TellResponse) -> HubWork[pb.TellRequest | None]:
            refusals = {result.index: from_proto(result.error) for result in answer.results}
            if (
                yield from forwards.finish_batch(
                    destination, answer.taken, refusals, answer.position
                )
            ):
                return (yield from forwards.next_batch_for_hub(destination))
            return None

        with suppress(StreamlogError):  # The hub has ended.
            request: pb.TellRequest | None = await self.run_in_round(
                forwards.next_batch_for_hub(destination)
            )
            while request:
                self.forwarding_since_ms[destination] = self._clock.monotonic_ms()
                answer = await hub_client.forward_until_answered(request)
                del self.forwarding_since_ms[destination]
                request = await self.run_in_round(finish(answer))

    async def _forward_to_destination(self, destination: CatalogBinding) -> None:
        forwards = self.state.forwards
        destinations = self._destinations
        has_more = True
        with suppress(StreamlogError):  # The hub has ended.
            while has_more:
                self.forwarding_since_ms[destination] = self._clock.monotonic_ms()
                producer_id, epoch = await self._producer_epochs.allocate()
                stamp = BatchStamp(
                    producer_id, epoch, await destinations.partition_count(destination)
                )
                batch = await self.run_in_round(forwards.next_stamped_batch(destination, stamp))
                records = [forward.message.record for forward in batch]
                stamp = BatchStamp._make(batch[0].stamp)  # A former leader may have stamped it.
                refusals = await destinations.writer_for(destination).store_stamped(records, stamp)
                if destination.kind == DELAY:
                    refusals = await self._retry_until_scheduled(
                        destination, records, dict(refusals)
                    )
                del self.forwarding_since_ms[destination]
                has_more = await self.run_in_round(
                    forwards.finish_batch(destination, len(batch), refusals)
                )

    async def _retry_until_scheduled(
        self, destination: CatalogBinding, records: list[bytes], refusals: dict[int, StreamlogError]
    ) -> Refusals:
        """Retry the delayed messages that a full delay queue has refused, and return the final refusals.

        They must not be given up, because their transaction is already committed.
        """
        while retry_indexes := [
            index for index in sorted(refusals) if is_transient_refusal(refusals[index])
        ]:
            await asyncio.sleep(10 * RETRY_S)
            if (destination.vhost, destination.destination) not in self._mirror.topology.queues:
                break
            retry_records = [records[index] for index in retry_indexes]
            new_refusals = await self._destinations.writer_for(destination).store_stamped(
                retry_records, None
            )
            refusals = {
                index: error for index, error in refusals.items() if not is_transient_refusal(error)
            }
            refusals |= {
                retry_indexes[retry_position]: error
                for retry_position, error in new_refusals.items()
            }
        return refusals
