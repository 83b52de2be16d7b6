"""Runs one hub in rounds, for as long as this node leads its partition.

A round does the waiting work, commits the changed rows as one record, and then releases the answers
and the notifications. Work that arrives meanwhile shares the next round.

Invariant: only the task of the rounds changes rows.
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
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.catalog.router import DELAY
from streamlog.messaging.destinations import Destinations
from streamlog.messaging.hub import operations
from streamlog.messaging.hub.audiences import HUB_MEMBERS
from streamlog.messaging.hub.directory import CENTRAL, hub_of
from streamlog.messaging.hub.rows import ResultT, Session, Work
from streamlog.messaging.hub.sessions import Sessions
from streamlog.messaging.hub.spill import MailboxLog, Spill
from streamlog.messaging.hub.subscriptions import Surroundings
from streamlog.messaging.hub.uplink import Uplinks
from streamlog.messaging.outlets import BatchStamp, Epochs, Refusals, may_pass
from streamlog.messaging.v1 import catalog_pb2
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.waiting import Changes
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, Binding
from streamlog.partitions.leader_calls import unavailable
from streamlog.serving.error_mapping import from_proto

TURN_STEPS: Final = 500
"""The event loop gets a turn after this many steps of work."""
ROUND_STEPS: Final = 10_000
ROUND_BYTES: Final = 1 << 20
"""A round begins no further operation once it has changed this many bytes, or taken ROUND_STEPS."""
TIDY_S: Final = 0.25
POLL_S: Final = 2.0
RETRY_S: Final = 0.1
QUIET_MS: Final = 1_000
"""A commit may fail for this long without a log line, as it does when the leader changes."""
LOG_EVERY_MS: Final = 60_000

_LOG = logging.getLogger(__name__)


class Hub:
    """One hub of MQTT sessions, during one term of its partition. Its coroutines raise StreamlogError."""

    def __init__(
        self,
        state: Sessions,
        replica: CatalogReplica,
        mirror: Mirror,
        destinations: Destinations,
        uplinks: Uplinks,
        epochs: Epochs,
        clock: Clock,
        log: MailboxLog,
        node: Surroundings,
    ) -> None:
        self.state, self.number, self._replica = state, replica.hub, replica
        self._catalog, self._term = replica.leading(), replica.term
        self._mirror, self._destinations, self._uplinks = mirror, destinations, uplinks
        self._epochs, self._clock = epochs, clock
        self._routes, self._tasks = state.subscriptions.routes, TaskOwner(log_failure)
        self._jobs: deque[tuple[Work[Any], asyncio.Future[Any]]] = deque()
        self.changes, self._steps, self._has_ended = Changes(), 0, False
        self._node, self.spill = node, Spill(self, log, partial(node.check_disk, self.number))
        self.sending_since_ms: dict[Binding, float] = {}
        """When the current batch of forwards began, for each destination that has one."""
        self.deleted_vhosts: dict[str, None] = {}
        self.deleted_users: dict[str, None] = {}
        """The deleted users, whose data the next round removes first, even if they exist again.

        `deleted_vhosts` does the same for virtual hosts.
        """
        self.ended_guests: dict[Session, None] = {}
        self.knows_users = False
        """Whether the node's metadata about users has caught up since this hub started."""

    async def do(self, work: Work[ResultT], *, confirms: bool = False) -> ResultT:
        """Run work on `state` in the next round, and return its result once that is committed.

        The work must not raise. It is skipped if the caller is cancelled before it begins. With
        `confirms`, a majority confirms that this hub still leads, even if nothing has changed.
        """
        self._check_running()
        work = self._confirmed(work) if confirms else work
        self._jobs.append((work, done := asyncio.get_running_loop().create_future()))
        self.changes.notify()
        result: ResultT = await done
        self._check_running()
        return result

    def _confirmed(self, work: Work[ResultT]) -> Work[ResultT]:
        """Run work, and make the round commit even if nothing has changed."""
        self.state.has_promised = True
        return (yield from work)

    async def tell(self, request: pb.TellRequest) -> pb.TellResponse:
        """Apply a batch of operations from a node or another hub."""
        self._check_member(request.member)
        await self.spill.keep_up()
        return await self.do(operations.tell(self.state, request, self._is_full))

    async def listen(self, request: pb.ListenRequest) -> pb.ListenResponse:
        """Wait up to POLL_S for a node's next notifications, and return them."""
        self._check_member(request.member)
        audience = self.state.audiences[request.member]
        if request.generation > audience.generation:
            audience.generation = request.generation
            await self.do(self.state.send_again(audience))
            return pb.ListenResponse(begins_again=True)
        await self.changes.until(lambda: audience.ready or self._has_ended, POLL_S)
        if request.generation < audience.generation:
            raise unavailable("the node has given up on this call")
        return audience.take()

    def _check_member(self, member: int) -> None:
        if member not in HUB_MEMBERS and not self._mirror.has_member(member):
            raise unavailable("the node is not a member of the messaging catalog")

    def _check_running(self) -> None:
        if self._has_ended:
            raise StreamlogError(Reason.LEADERSHIP_LOST, "the messaging hub has a new leader")

    # The rounds.

    async def run(self, duties: Iterable[Callable[[Hub], Coroutine[Any, Any, None]]]) -> None:
        """Run rounds and background tasks until this is cancelled. The catalog must be current."""
        self._take_over_routes()
        self._tasks.start(self._change_routes(), "routes of the hub")
        for duty in self.spill.duties():
            self._tasks.start(duty, "the hub's messages on disk")
        for each in duties:
            self._tasks.start(each(self), "a duty of the hub")
        try:
            while True:
                is_idle = not (
                    self.state.rows.all or self.state.audiences or self._routes.is_waiting
                )
                await self.changes.until(lambda: self._jobs, None if is_idle else TIDY_S)
                await self._mirror.changes.until(lambda: self._mirror.is_current)
                await self._round()
        finally:
            self._has_ended = True
            self.changes.notify()
            self._answer([None] * len(self._jobs))
            await self._tasks.stop()

    async def _round(self) -> None:
        """Apply the waiting work, commit the changed rows, and release answers and notifications."""
        state, results = self.state, list[object]()
        state.rows.now_ms, state.has_promised, self._steps = self._clock.wall_ms(), False, 0
        limits = self._node.limits()
        state.mailboxes.limit_bytes, state.mailboxes.refuses, self.spill.is_enabled = limits
        await self._drive(self._tidy())
        self._steps = state.rows.changed_bytes = 0  # The clients get their turn in any case.
        while len(results) < len(self._jobs) and not self._is_full() and self._mirror.is_current:
            work, done = self._jobs[len(results)]
            results.append(None if done.done() else await self._drive(work))
        change = await self._drive(state.rows.take_change())
        if change.rows.numbers or state.has_promised:
            await self._commit(change)
        for audience in state.audiences.values():
            audience.committed()
        self._answer(results)
        while state.forwards.unserved:
            to = state.forwards.unserved.pop()
            forward = self._forward_to_hub if to.kind == SUBSCRIBERS else self._forward
            self._tasks.start(forward(to), "forwards of the hub")
        self.changes.notify()

    def _is_full(self) -> bool:
        return self._steps >= ROUND_STEPS or self.state.rows.changed_bytes >= ROUND_BYTES

    async def _drive(self, work: Work[ResultT]) -> ResultT:
        """Run a generator of work to its end, letting the event loop run now and then."""
        try:
            while True:
                next(work)
                self._steps += 1
                if not self._steps % TURN_STEPS:
                    await asyncio.sleep(0)
        except StopIteration as end:
            result: ResultT = end.value
            return result

    async def _commit(self, change: catalog_pb2.Change) -> None:
        """Retry a change until it is committed. An empty one confirms that this node still leads."""
        log_at_ms = self._clock.monotonic_ms() + QUIET_MS
        while True:
            try:
                is_accepted = await self._replica.execute(change)
            except (StreamlogError, ReplicationError) as error:
                if (now_ms := self._clock.monotonic_ms()) >= log_at_ms:
                    log_at_ms = now_ms + LOG_EVERY_MS
                    reason = error.message if isinstance(error, StreamlogError) else str(error)
                    _LOG.warning("hub_commit_failed", extra={"reason": reason})
            else:
                invariant(bool(is_accepted), "the hub's rows have another writer")
                return
            await asyncio.sleep(RETRY_S)

    def _answer(self, results: list[Any]) -> None:
        for result in results:
            if not (done := self._jobs.popleft()[1]).done():
                done.set_result(result)

    def _tidy(self) -> Work[None]:
        """Remove the data of deleted users, virtual hosts and nodes, and handle the rows that are due."""
        state, vhosts = self.state, self._mirror.topology.vhosts
        self._routes.tidy(state.rows.now_ms)
        gone = [each for each in (*state.by_vhost, *state.retained.by_vhost) if each not in vhosts]
        gone, self.deleted_vhosts = [*gone, *self.deleted_vhosts], {}
        for vhost in gone:
            yield from state.remove_vhost(vhost)
        while self.deleted_users:
            yield from state.remove_user(self.deleted_users.popitem()[0])
        while self.ended_guests:
            if (guest := self.ended_guests.popitem()[0]) in state.guests:
                yield from state.end(guest, unavailable("the session has ended"))
        state.subscriptions.watches.tidy()
        for member, audience in list(state.audiences.items()):
            if not (audience.is_hub or self._mirror.has_member(member)):
                yield from state.remove_member(member, self._is_full)
        while not self._is_full() and (row := state.rows.take_due()):
            yield from state.expire(row)

    # Background tasks.

    def _take_over_routes(self) -> None:
        """Compare the catalog's routes to this hub with its subscriptions, and schedule repairs."""
        topology, used = self._mirror.topology, self.state.subscriptions.by_route
        keys = [
            key for vhost in topology.vhosts for key in topology.children(SUBSCRIBERS, vhost, "")
        ]
        entries = map(topology.entries.get, keys)
        own = [
            each for each in entries if isinstance(each, Binding) and hub_of(each) == self.number
        ]
        known = {(each.vhost, each.key): None for each in own}
        self._routes.review([each for each in known if each not in used], self._clock.wall_ms())
        self._routes.wanted |= {each: "" for each in used if each not in known}

    async def _change_routes(self) -> None:
        """Keep sending this hub's route changes to the catalog."""
        for turn in count(step=2):
            await self.changes.until(lambda: self._routes.has_commands)
            try:
                errors = await self._apply(commands := self._routes.commands(), turn)
            except StreamlogError:
                await asyncio.sleep(RETRY_S)
                continue
            for command, error in zip(commands, errors, strict=True):
                refusal = error if isinstance(error, StreamlogError) else None
                self._routes.report(*command, refusal, self._clock.wall_ms())

    async def _apply(
        self, commands: list[tuple[catalog_pb2.Action, Binding]], turn: int
    ) -> Sequence[object]:
        """Change routes, such that a deposed hub or a late command cannot remove a needed one."""
        if self.number == CENTRAL:  # The central hub shares its term with the catalog.
            outcomes = await self._catalog.apply(commands)
            await self._mirror.reach(self._replica.state.version)
            return outcomes

        async def apply(action: catalog_pb2.Action, binding: Binding) -> object:
            stamp = self._term, (turn + 1 if action == catalog_pb2.ACTION_DECLARE else turn)
            try:
                return await self._mirror.execute(action, binding._replace(stamp=stamp))
            except StreamlogError as error:
                return error

        return await asyncio.gather(*[apply(*each) for each in commands])

    async def _forward_to_hub(self, to: Binding) -> None:
        forwards, uplink = self.state.forwards, self._uplinks[hub_of(to)]

        def finish(answer: pb.TellResponse) -> Work[pb.TellRequest | None]:
            refusals = {each.index: from_proto(each.error) for each in answer.results}
            if (yield from forwards.finish_batch(to, answer.taken, refusals, answer.position)):
                return (yield from forwards.next_request(to))
            return None

        with suppress(StreamlogError):  # The hub has ended.
            request: pb.TellRequest | None = await self.do(forwards.next_request(to))
            while request:
                self.sending_since_ms[to] = self._clock.monotonic_ms()
                answer = await uplink.insist(request)
                del self.sending_since_ms[to]
                request = await self.do(finish(answer))

    async def _forward(self, to: Binding) -> None:
        forwards, destinations, has_more = self.state.forwards, self._destinations, True
        with suppress(StreamlogError):  # The hub has ended.
            while has_more:
                self.sending_since_ms[to] = self._clock.monotonic_ms()
                producer_id, epoch = await self._epochs.next()
                stamp = BatchStamp(producer_id, epoch, await destinations.partition_count(to))
                batch = await self.do(forwards.next_batch(to, stamp))
                records = [each.message.record for each in batch]
                stamp = BatchStamp._make(batch[0].stamp)  # A former leader may have stamped it.
                refusals = await destinations.outlet(to).store_once(records, stamp)
                if to.kind == DELAY:
                    refusals = await self._until_scheduled(to, records, dict(refusals))
                del self.sending_since_ms[to]
                has_more = await self.do(forwards.finish_batch(to, len(batch), refusals))

    async def _until_scheduled(
        self, to: Binding, records: list[bytes], refusals: dict[int, StreamlogError]
    ) -> Refusals:
        """Retry delayed messages until their schedule has room, as their transaction is committed."""
        while again := [index for index in sorted(refusals) if may_pass(refusals[index])]:
            await asyncio.sleep(10 * RETRY_S)
            if (to.vhost, to.destination) not in self._mirror.topology.queues:
                break
            repeated = [records[index] for index in again]
            left = await self._destinations.outlet(to).store_once(repeated, None)
            refusals = {index: error for index, error in refusals.items() if not may_pass(error)}
            refusals |= {again[place]: error for place, error in left.items()}
        return refusals
