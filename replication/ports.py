"""The four ports: everything that touches the world goes through one of them.

Real ones live in `streamlog/adapters/` (asyncio, threads, gRPC); simulated ones in
`jepsen_like/sim/`. Node code may use asyncio's own primitives (futures, queues, `sleep`,
`call_later`): the simulator's loop gives them virtual time. It never touches a thread, an
executor, a socket, a wall clock or a random source except through these.

Rejected: one port per class. Four are few enough to simulate whole.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum
from typing import Protocol, TypeVar, runtime_checkable

ResultT = TypeVar("ResultT")


class Clock(Protocol):
    """Time as this node sees it."""

    def monotonic_ms(self) -> float:
        """Milliseconds that never go back; the loop's own time."""
        ...

    def wall_ms(self) -> int:
        """Unix milliseconds; may jump. For timestamps only, never for decisions."""
        ...


class MachineClock(Clock, Protocol):
    """The clock of the machine itself, which may be wrong; see `replication.cluster_clock`."""

    def elapsed_ms(self) -> float:
        """Milliseconds since some moment, those in which the machine was suspended included; they
        never go back, and no one can set them."""
        ...


class Random(Protocol):
    """Randomness; `random.Random` fits."""

    def random(self) -> float:
        """Uniform in [0, 1)."""
        ...

    def getrandbits(self, k: int, /) -> int:
        """Uniform in [0, 2^k)."""
        ...


class File(Protocol):
    """One open file. Operations of one file are carried out in the order of the calls.

    Every failure raises OSError. After a failed `sync` or durable write the file must not be
    used again: the caller stops serving what it holds.
    """

    @property
    def path(self) -> str:
        """As it was opened."""
        ...

    def read_nowait(self, offset: int, length: int) -> bytes | None:
        """Bytes that are at hand without waiting; None when the disk would be asked.

        Fewer than `length` only at the end of the file.
        """
        ...

    async def read(self, offset: int, length: int) -> bytes:
        """Bytes from `offset`; fewer than `length` only at the end of the file."""
        ...

    async def write(self, offset: int, buffers: Sequence[bytes]) -> None:
        """Write all the buffers one after the other, into the page cache."""
        ...

    async def write_durable(self, offset: int, buffers: Sequence[bytes]) -> None:
        """Write all the buffers with one call that returns when they are on the disk.

        Runs on the thread that is dedicated to this file's journal (see `Disk.open`).
        """
        ...

    async def sync(self) -> None:
        """fdatasync: what was written, and the file's size, are on the disk."""
        ...

    async def truncate(self, size: int) -> None:
        """Cut or extend to `size` bytes; all of them have their place on the disk then."""
        ...

    async def size(self) -> int:
        """Bytes in the file."""
        ...

    async def close(self) -> None:
        """Give the descriptor back; waits for operations under way."""
        ...


class Disk(Protocol):
    """The data directory. Paths are relative to it and use "/".

    Directory operations (create, rename, remove) survive a crash only after `sync_directory`.
    Every failure raises OSError with the usual errno.
    """

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> File:
        """Open a file; `create` makes it and fails when it exists.

        `journal` gives the file's writes a thread of their own, shared by all journal files.
        """
        ...

    async def list_directory(self, path: str) -> Sequence[str]:
        """Names in a directory, sorted; empty when there is no such directory."""
        ...

    async def make_directory(self, path: str) -> None:
        """Make a directory and its parents; nothing happens when it exists."""
        ...

    async def rename(self, source: str, target: str) -> None:
        """Move a file or directory, replacing a file at the target."""
        ...

    async def remove(self, path: str) -> None:
        """Remove a file."""
        ...

    async def remove_tree(self, path: str) -> None:
        """Remove a directory with all it holds; nothing happens when there is none."""
        ...

    async def sync_directory(self, path: str) -> None:
        """Make creations, renames and removals in the directory durable."""
        ...

    async def free_bytes(self) -> int:
        """Space left for this process."""
        ...

    async def lock(self) -> None:
        """Take the data directory for this process; OSError(EAGAIN) when another has it."""
        ...


class StatusCode(IntEnum):
    """google.rpc.Code numbers."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class CallFailed(Exception):
    """A call ended with a status other than OK.

    A handler raises it to end a call so; a caller gets it. `details` is a serialized
    google.rpc.Status (the `grpc-status-details-bin` trailer), or empty.
    """

    def __init__(self, code: StatusCode, message: str, details: bytes = b"") -> None:
        self.code, self.message, self.details = code, message, details
        super().__init__(f"{code.name}: {message}")


class PrincipalKind(StrEnum):
    """What a caller proved to be."""

    ANONYMOUS = "anonymous"
    USER = "user"
    NODE = "node"


@dataclass(frozen=True, slots=True)
class Principal:
    """Who calls."""

    kind: PrincipalKind
    name: str = ""
    """Of a user; of a node its id, if its certificate says it."""

    @property
    def user(self) -> str:
        """The user's name, or "" for a node and for a caller who has not logged in."""
        return self.name if self.kind is PrincipalKind.USER else ""

    def __str__(self) -> str:
        return f"{self.kind.title()}:{self.name}".removesuffix(":")


ANONYMOUS = Principal(PrincipalKind.ANONYMOUS)


class Permit:
    """What a call may do with the topics or groups that its handler finds one by one, each given by
    name, a topic also by id. This one allows everything."""

    def allows(self, resource: str | int) -> bool:
        """For lists, which leave out the rest."""
        return True

    def require(self, resource: str | int) -> None:
        """Raises the error that the caller shall get unless it may."""

    def watch(self, changed: Callable[[], None]) -> None:
        """While a stream lasts, call back when the answers may be others."""


@dataclass(frozen=True, slots=True)
class Call:
    """What is known of a call before its first message."""

    method: str
    """ "/package.Service/Method"."""
    principal: Principal
    """The network says who it is by the connection: a node, or the user that a client certificate
    names. Handlers get who it is after `authorization` was verified."""
    listener: str
    """Name of the listener that it came by."""
    peer: str
    """Address of the caller, for logs."""
    client_id: str = ""
    """What the application calls itself; anybody may say anything."""
    deadline_ms: float | None = None
    """When its caller stops waiting, by the monotonic clock here; None: it did not say."""
    authorization: str = field(default="", repr=False)
    """The metadata of that name: "Bearer …"."""
    permit: Permit = Permit()


class ServerStream(Protocol):
    """The server's side of one streaming call."""

    @property
    def call(self) -> Call:
        """Which call it is, and who makes it."""
        ...

    async def receive(self) -> bytes | None:
        """The next message; None when the client has no more. Raises CallFailed when it broke.

        A cancelled wait gives the call up: a message may be lost with it.
        """
        ...

    async def send(self, message: bytes) -> None:
        """Send; returns when the transport has taken it (flow control). One sender at a time."""
        ...


@runtime_checkable
class FramedStream(ServerStream, Protocol):
    """A stream whose handler bounds the messages itself: it peeks before each `receive`."""

    @property
    def is_closed(self) -> bool:
        """The client has gone. What it sent before can still be read."""
        ...

    async def peek(self, count: int) -> tuple[int, bytes] | None:
        """Length and first `count` bytes of the next message, before the rest is read."""
        ...

    def claim(self, user: str) -> bool:
        """Count the connection against this user's share of the listener's connections.

        Call it at most once. It returns False if the user has no room, and the handler must end.
        """
        ...


UnaryHandler = Callable[[Call, bytes], Awaitable[bytes]]
StreamHandler = Callable[[ServerStream], Awaitable[None]]
"""Returning ends the call with OK, raising CallFailed with its status; a call that the client
gives up is cancelled (asyncio.CancelledError)."""


@dataclass(frozen=True, slots=True)
class Service:
    """Handlers by method name of one gRPC service, e.g. "streamlog.v1.LogService"."""

    name: str
    unary: Mapping[str, UnaryHandler]
    streams: Mapping[str, StreamHandler]
    nodes_only: bool = False
    """Clients do not find it."""
    admit: Callable[[Call], Awaitable[str]] | None = None
    """Where callers must log in: a listener for clients asks it before it reads a message of the call.
    It returns the caller's name, or "" if the method is for anybody, and it raises CallFailed.
    It only serves the listener's limits: handlers refuse callers by themselves."""


class ClientStream(Protocol):
    """The client's side of one streaming call."""

    async def send(self, message: bytes) -> None:
        """Send; returns when the transport has taken it (flow control). One sender at a time.

        Cancelling it gives the call up.
        """
        ...

    async def receive(self) -> bytes | None:
        """The next message; None when the server ended with OK. Raises CallFailed otherwise.

        A cancelled wait gives the call up: a message may be lost with it.
        """
        ...

    async def done_sending(self) -> None:
        """Half-close: no more messages from here."""
        ...

    def cancel(self) -> None:
        """Give the call up."""
        ...


class Channel(Protocol):
    """A connection to one address; connects lazily, and again after a loss."""

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        """Call "/package.Service/Method". Raises CallFailed."""
        ...

    def stream(self, method: str) -> ClientStream:
        """Open a call; a failure to connect shows in the first send or receive."""
        ...

    async def close(self) -> None:
        """End all calls."""
        ...


class Listener(Protocol):
    """A bound server."""

    @property
    def address(self) -> str:
        """host:port that was bound, with the port the system chose for port 0."""
        ...

    async def close(self, grace_ms: float) -> None:
        """Take no new calls; cancel those that outlast the grace."""
        ...


class Network(Protocol):
    """Calls between nodes, unary and streams of bytes messages; and the gRPC server for clients."""

    async def listen(
        self, address: str, services: Sequence[Service], name: str = "clients"
    ) -> Listener:
        """Bind and serve. Other nodes call the listener of the default name, clients any.
        OSError(EADDRINUSE) when the port is taken."""
        ...

    def connect(self, address: str, node_id: int | None = None) -> Channel:
        """A channel; nothing is sent yet. With `node_id`, a certificate there must be that node's."""
        ...


class Worker:
    """Computes what would hold up the loop. This one does it in place, as the simulator needs."""

    async def run(self, work: Callable[[], ResultT]) -> ResultT:
        """`work` shares nothing that changes. It may go on after the wait was cancelled."""
        return work()


@dataclass(frozen=True, slots=True)
class Ports:
    """All of the world that a node sees."""

    clock: MachineClock
    disk: Disk
    network: Network
    random: Random
    worker: Worker = Worker()
