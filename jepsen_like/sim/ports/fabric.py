"""The fabric simulates the links between hosts, with delays, network partitions and pauses.

A `Pipe` is one direction of one stream. It delivers in order and loses nothing by itself. Data that
meets a blocked link waits, and arrives some time after the link reopens, as with TCP
retransmission. Different pipes are not ordered. `calls` decides what ends a connection, and this
module decides when a side's keepalive expires.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from jepsen_like.sim.ports.loop import SimLoop
from jepsen_like.sim.ports.scheduler import Scheduler
from jepsen_like.sim.ports.tls import Certificates
from replication.ports import Principal, Service, StreamHandler, UnaryHandler

RETRANSMISSION_MS: Final = (0.0, 1_000.0)
"""The range of the delay until TCP resends unacknowledged data."""
LOCAL_DELAY_MS: Final = 0.02
"""The delay of a message within one host."""


@dataclass(slots=True)
class NetworkConditions:
    """These settings define the network's timing. The nemesis may change them at any time.

    Each range is a pair of its lowest and highest value.
    """

    delay_ms: tuple[float, float] = (0.1, 0.8)
    """The range from which a message's delay is drawn uniformly."""
    spike_probability: float = 0.01
    """The probability that a message's delay comes from `spike_ms` instead."""
    spike_ms: tuple[float, float] = (2.0, 20.0)
    keepalive_ms: tuple[float, float] = (10_000.0, 15_000.0)
    """The range of the silence after which a side closes a connection."""
    connect_timeout_ms: float = 1_000.0
    reconnect_backoff_ms: tuple[float, float] = (100.0, 1_000.0)
    """The first and the longest backoff after a failure to connect, during which calls fail at
    once.
    """
    retransmit_ms: tuple[float, float] = (0.0, 300.0)
    """The range of the delay until waiting data arrives after a blocked link reopens."""
    window_bytes: int = 256 * 1024
    """The number of unread bytes in one direction of a stream at which `send` waits."""
    send_yield_probability: float = 0.25
    """The probability that a `send` yields to its loop although it need not wait."""


@dataclass(slots=True)
class NetworkCounters:
    """These counters record the network's traffic and failures."""

    messages: int = 0
    bytes: int = 0
    calls: int = 0
    connections: int = 0
    connects_failed: int = 0
    handshakes_failed: int = 0
    connections_broken: int = 0
    messages_lost: int = 0
    """Messages that were dropped in flight or unread when their call or connection ended."""
    messages_overtaken: int = 0
    """Messages that overtook an earlier one on another stream between the same hosts."""


class Process(Protocol):
    """This protocol is the fabric's view of a process. `network.SimNetwork` implements it."""

    host: str
    loop: SimLoop
    alive: bool
    principal: Principal

    def die(self) -> None:
        """Mark the process as dead."""
        ...


class Listening(Protocol):
    """This protocol is the fabric's view of a bound port. `network.SimListener` implements it."""

    name: str
    accepting: bool
    services: dict[str, Service]
    unary: dict[str, UnaryHandler]
    streams: dict[str, StreamHandler]

    @property
    def network(self) -> Process:
        """The process that owns the port."""
        ...


class Connected(Protocol):
    """This protocol is the fabric's view of a connection. `calls.Connection` implements it."""

    client: Process
    server: Process
    listener: Listening
    client_gone: bool
    server_gone: bool

    @property
    def active_calls(self) -> Sequence[Any]:
        """The calls that have not ended at the server."""
        ...

    @property
    def unanswered(self) -> bool:
        """Whether data was sent to a side that died silently."""
        ...

    def break_side(self, at_client: bool, reason: str) -> None:
        """Break the connection at one side."""
        ...

    def side_gone(self, at_client: bool, *, silent: bool) -> None:
        """Handle the death of one side's process."""
        ...

    def answer_for_the_dead(self, *, at_client: bool, within_ms: tuple[float, float]) -> None:
        """Schedule the reset that the dead side's restarted host sends."""
        ...


class Pipe:
    """A pipe is one direction of a stream. It passes the transmitted items to `deliver` in order."""

    def __init__(
        self, fabric: Fabric, source: str, target: str, deliver: Callable[[object], None]
    ) -> None:
        self.source, self.target = source, target
        self._fabric = fabric
        self._deliver = deliver
        self._queue: deque[object] = deque()
        self._last_arrival = 0.0
        self._stalled = 0
        self._closed = False

    def transmit(self, item: object) -> None:
        """Put an item on the wire."""
        if self._closed:
            return
        fabric = self._fabric
        when = fabric.scheduler.now + fabric.delay(self.source, self.target)
        self._last_arrival = when = max(when, self._last_arrival)
        fabric.expect(self.source, self.target, when)
        self._queue.append(item)
        fabric.scheduler.call_at(when, self._arrive)

    def close(self) -> None:
        """Drop the items in flight, and deliver nothing more."""
        self._closed = True
        self._fabric.counters.messages_lost += len(self._queue)
        self._queue.clear()

    def _arrive(self) -> None:
        if self._closed:
            return
        if self._stalled or self._fabric.blocked(self.source, self.target):
            if not self._stalled:
                self._fabric.stall(self)
            self._stalled += 1
            return
        self._deliver(self._queue.popleft())

    def retransmit(self) -> None:
        """Deliver the stalled items, unless the link is blocked again."""
        if self._closed:
            return
        if self._fabric.blocked(self.source, self.target):
            self._fabric.stall(self)
            return
        count, self._stalled = self._stalled, 0
        for _ in range(count):
            if self._queue:
                self._deliver(self._queue.popleft())


class Fabric:
    """The fabric holds all hosts and connections, and the state of the links between them."""

    def __init__(self, scheduler: Scheduler, conditions: NetworkConditions) -> None:
        self.scheduler = scheduler
        self.conditions = conditions
        self.counters = NetworkCounters()
        self.messages_of: Counter[str] = Counter()
        """The number of messages that each host has sent or was sent."""
        self.bytes_of: Counter[str] = Counter()
        """The size of those messages."""
        self._latest: dict[tuple[str, str], float] = {}
        """The latest arrival time that was scheduled on each link."""
        self.rng = scheduler.random("network")
        self.listeners: dict[tuple[str, int], Listening] = {}
        self.processes: dict[str, Process] = {}
        """The process that runs on each host. A host without an entry is down."""
        self.certificates: dict[str, Certificates] = {}
        """The certificates of each node's host."""
        self.connections: dict[int, Connected] = {}
        self.on_handler_error: Callable[[str, str, BaseException], None] | None = None
        """Called with the host, method and exception when a handler raises unexpectedly."""
        self._blocks: dict[tuple[str, str], int] = {}
        self._epochs: dict[tuple[str, str], int] = {}
        self._paused: dict[str, int] = {}
        self._pauses = 0
        self._stalled: dict[tuple[str, str], list[Pipe]] = {}
        self._connection_ids = 0

    def expect(self, source: str, target: str, when: float) -> None:
        """Note when a message will arrive, and count it if it overtakes another."""
        way = source, target
        latest = self._latest.get(way, 0.0)
        if when < latest:
            self.counters.messages_overtaken += 1
        else:
            self._latest[way] = when

    def delay(self, source: str, target: str) -> float:
        """Draw the delay of one message, in seconds."""
        if source == target:
            return LOCAL_DELAY_MS / 1000
        conditions, rng = self.conditions, self.rng
        drawn = rng.random()
        if conditions.spike_probability and drawn < conditions.spike_probability:
            low, high = conditions.spike_ms
            drawn = rng.random()
        else:
            low, high = conditions.delay_ms
        return (low + (high - low) * drawn) / 1000

    def draw(self, interval: tuple[float, float]) -> float:
        """Draw a time in seconds from a range in milliseconds."""
        low, high = interval
        return (low + (high - low) * self.rng.random()) / 1000

    # Blocked links.

    def blocked(self, source: str, target: str) -> bool:
        """Return whether the link from `source` to `target` is blocked."""
        return bool(self._blocks) and (source, target) in self._blocks

    def unreachable(self, client: str, server: str) -> bool:
        """Return whether a block or a pause would leave a request unanswered."""
        return (
            self.blocked(client, server)
            or self.blocked(server, client)
            or client in self._paused
            or server in self._paused
        )

    def block(self, source: str, target: str) -> None:
        """Block a link in one direction, until `unblock` has been called equally often."""
        way = (source, target)
        if source == target:
            return
        self._blocks[way] = self._blocks.get(way, 0) + 1
        if self._blocks[way] == 1:
            self._epochs[way] = self._epochs.get(way, 0) + 1
            for connection in list(self.connections.values()):
                if way in {
                    (connection.client.host, connection.server.host),
                    (connection.server.host, connection.client.host),
                }:
                    self._watch_block(connection, way)

    def unblock(self, source: str, target: str) -> None:
        """Undo one call of `block`."""
        way = (source, target)
        count = self._blocks.get(way, 0)
        if count > 1:
            self._blocks[way] = count - 1
        elif count == 1:
            del self._blocks[way]
            for pipe in self._stalled.pop(way, []):
                delay = self.draw(self.conditions.retransmit_ms)
                self.scheduler.call_later(delay, pipe.retransmit)

    def unblock_all(self) -> None:
        """Unblock every link."""
        for source, target in list(self._blocks):
            self._blocks[(source, target)] = 1
            self.unblock(source, target)

    def stall(self, pipe: Pipe) -> None:
        """Register a pipe that waits for its link to reopen."""
        self._stalled.setdefault((pipe.source, pipe.target), []).append(pipe)

    def _watch_block(self, connection: Connected, way: tuple[str, str]) -> None:
        epoch = self._epochs[way]

        def still() -> bool:
            return way in self._blocks and self._epochs[way] == epoch

        self._watch(connection, still)

    def _watch(self, connection: Connected, still: Callable[[], bool]) -> None:
        """Break each side of the connection if the silence outlasts its keepalive."""
        for at_client in (True, False):

            def check(at_client: bool = at_client) -> None:
                if still():
                    connection.break_side(at_client, "keepalive timed out")

            self.scheduler.call_later(self.draw(self.conditions.keepalive_ms), check)

    # Pauses and crashes of hosts.

    def pause(self, host: str) -> None:
        """Mark a host as unresponsive, and start the keepalive timers of its connections."""
        self._pauses += 1
        self._paused[host] = number = self._pauses
        for connection in list(self.connections.values()):
            if host in {connection.client.host, connection.server.host}:
                self._watch(connection, lambda: self._paused.get(host) == number)

    def resume(self, host: str) -> None:
        """Mark a host as responsive again."""
        self._paused.pop(host, None)

    def process_gone(self, process: Process, *, power_cut: bool) -> None:
        """Remove a dead process. After a kill its connections are reset, but not after a power cut."""
        process.die()
        if self.processes.get(process.host) is process:
            del self.processes[process.host]
        self._paused.pop(process.host, None)
        for connection in list(self.connections.values()):
            for at_client in (True, False):
                mine = connection.client if at_client else connection.server
                if mine is process:
                    connection.side_gone(at_client, silent=power_cut)

    def process_began(self, process: Process) -> None:
        """Register a new process on a host.

        The host resets the previous process's connections when their retransmissions arrive.
        """
        self.processes[process.host] = process
        for connection in list(self.connections.values()):
            if not connection.unanswered:
                continue
            if connection.server_gone and connection.server.host == process.host:
                connection.answer_for_the_dead(at_client=True, within_ms=RETRANSMISSION_MS)
            if connection.client_gone and connection.client.host == process.host:
                connection.answer_for_the_dead(at_client=False, within_ms=RETRANSMISSION_MS)

    def next_connection_id(self) -> int:
        """Return an id that is unique within this run."""
        self._connection_ids += 1
        return self._connection_ids
