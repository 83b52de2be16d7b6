"""The four ports through which a node reaches the outside world: Clock, Disk, Network and Random.

The real implementations are in `streamlog/adapters/`, and use asyncio, threads and gRPC. The
simulated ones are in `jepsen_like/sim/`. Node code may use asyncio's own primitives (futures,
queues, `sleep`, `call_later`), because the simulator's loop runs them in virtual time. It must not
use a thread, an executor, a socket, a wall clock or a random source except through a port.

There are four ports, and not one per class, because four are few enough to simulate completely.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, StrEnum
from typing import Protocol, TypeVar, runtime_checkable

ResultT = TypeVar("ResultT")


class Clock(Protocol):
    """A node's monotonic clock and wall clock."""

    def monotonic_ms(self) -> float:
        """Return the event loop's time in milliseconds. It never decreases."""
        ...

    def wall_ms(self) -> int:
        """Return Unix time in milliseconds. It may jump: use it for timestamps, never for
        decisions.
        """
        ...


class MachineClock(Clock, Protocol):
    """The machine's own clock, which may be wrong. See `replication.cluster_clock`."""

    def elapsed_ms(self) -> float:
        """Return the milliseconds since an arbitrary moment, including time spent suspended.

        The value never decreases and cannot be set.
        """
        ...


class Random(Protocol):
    """A source of random numbers. `random.Random` implements this protocol."""

    def random(self) -> float:
        """Return a uniformly distributed number in [0, 1)."""
        ...

    def getrandbits(self, bit_count: int, /) -> int:
        """Return a uniformly distributed integer in [0, 2^bit_count)."""
        ...


class DiskFile(Protocol):
    """An open file. Operations on one file run in the order of the calls.

    Every failure raises OSError. After a failed `sync` or durable write, the file must not be used
    again, and the caller must stop serving its contents.
    """

    @property
    def path(self) -> str:
        """The path with which the file was opened."""
        ...

    def read_nowait(self, offset: int, length: int) -> bytes | None:
        """Read without blocking, or return None if the read would have to wait for the disk.

        The result is shorter than `length` only at the end of the file.
        """
        ...

    async def read(self, offset: int, length: int) -> bytes:
        """Read from `offset`. The result is shorter than `length` only at the end of the file."""
        ...

    async def write(self, offset: int, buffers: Sequence[bytes]) -> None:
        """Write all the buffers consecutively into the page cache."""
        ...

    async def write_durable(self, offset: int, buffers: Sequence[bytes]) -> None:
        """Write all the buffers with one call that returns when they are on the disk.

        The write runs on the thread that is dedicated to the journal (see `Disk.open`).
        """
        ...

    async def sync(self) -> None:
        """Make the written data and the file's size durable (fdatasync)."""
        ...

    async def truncate(self, size: int) -> None:
        """Shrink or extend the file to `size` bytes, and allocate disk space for all of them."""
        ...

    async def size(self) -> int:
        """Return the file's size in bytes."""
        ...

    async def close(self) -> None:
        """Wait for running operations, then close the descriptor."""
        ...


class Disk(Protocol):
    """The data directory. Paths are relative to it and use "/".

    Directory operations (create, rename, remove) survive a crash only after `sync_directory`.
    Every failure raises OSError with the usual errno.
    """

    async def open(
        self, path: str, *, create: bool = False, writable: bool = True, journal: bool = False
    ) -> DiskFile:
        """Open a file. With `create`, create it and fail if it already exists.

        With `journal`, the file's writes run on a dedicated thread that all journal files share.
        """
        ...

    async def list_directory(self, path: str) -> Sequence[str]:
        """Return the sorted names in a directory, or nothing if the directory does not exist."""
        ...

    async def make_directory(self, path: str) -> None:
        """Create a directory and its parents, unless it already exists."""
        ...

    async def rename(self, source: str, target: str) -> None:
        """Move a file or directory, replacing a file at the target."""
        ...

    async def remove(self, path: str) -> None:
        """Remove a file."""
        ...

    async def remove_tree(self, path: str) -> None:
        """Remove a directory and its contents, if it exists."""
        ...

    async def sync_directory(self, path: str) -> None:
        """Make creations, renames and removals in the directory durable."""
        ...

    async def free_bytes(self) -> int:
        """Return the disk space that is available to this process."""
        ...

    async def lock(self) -> None:
        """Lock the data directory. Raises OSError(EAGAIN) if another process holds the lock."""
        ...


class StatusCode(IntEnum):
    """The status codes of gRPC, with the numbers of google.rpc.Code."""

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

    A handler raises it to end a call with that status, and the caller receives it. `details` is a
    serialized google.rpc.Status (the `grpc-status-details-bin` trailer), or empty.
    """

    def __init__(self, code: StatusCode, message: str, details: bytes = b"") -> None:
        self.code = code
        self.message = message
        self.details = details
        super().__init__(f"{code.name}: {message}")


class PrincipalKind(StrEnum):
    """The kind of identity with which a caller authenticated."""

    ANONYMOUS = "anonymous"
    USER = "user"
    NODE = "node"


@dataclass(frozen=True, slots=True)
class Principal:
    """The identity of a caller."""

    kind: PrincipalKind
    name: str = ""
    """The user's name, or the node's id if its certificate contains one."""

    @property
    def user(self) -> str:
        """The user's name, or "" for a node and for a caller who has not logged in."""
        return self.name if self.kind is PrincipalKind.USER else ""

    def __str__(self) -> str:
        return f"{self.kind.title()}:{self.name}".removesuffix(":")


ANONYMOUS = Principal(PrincipalKind.ANONYMOUS)


class Permit:
    """Checks a caller's permissions and quotas for the resources that a call uses while it runs.

    A resource is a topic or a consumer group. It is identified by its name, and a topic also by its id.
    This base class allows everything.
    """

    def allows(self, resource: str | int) -> bool:
        """Return whether the caller may access the resource. Listings use this to hide resources."""
        return True

    def require(self, resource: str | int) -> None:
        """Raise the error that the caller should receive, unless access is allowed."""

    def watch(self, changed: Callable[[], None]) -> None:
        """Call `changed` whenever the permissions may have changed, until the stream ends."""

    def take_turn_now(self) -> bool:
        """Count a request for data against the caller's quotas, or return False if it must wait."""
        return True

    async def take_turn(self) -> None:
        """Wait until the caller's quotas allow a request for data, and count it."""


@dataclass(frozen=True, slots=True)
class IncomingCall:
    """The metadata of a call, which is available before its first message."""

    method: str
    """The full method name, in the form `/package.Service/Method`."""
    principal: Principal
    """The caller. The network sets it from the connection: a node, or the user that a client
    certificate names. Handlers see the identity after `authorization` has been verified.
    """
    listener: str
    """The name of the listener that received the call."""
    peer: str
    """Address of the caller, for logs."""
    client_id: str = ""
    """The name that the application gives itself. It is not verified."""
    deadline_ms: float | None = None
    """The caller's deadline on the local monotonic clock, or None if it has set none."""
    authorization: str = field(default="", repr=False)
    """The value of the `authorization` metadata, in the form `Bearer …`."""
    permit: Permit = Permit()


class ServerStream(Protocol):
    """The server's side of one streaming call."""

    @property
    def call(self) -> IncomingCall:
        """The metadata of the call, including the caller."""
        ...

    async def receive(self) -> bytes | None:
        """Return the next message, or None if the client has finished sending.

        Raises CallFailed if the stream broke. Cancelling the wait abandons the call and may lose a
        message.
        """
        ...

    async def send(self, message: bytes) -> None:
        """Send a message, waiting for flow control. Only one task may send at a time."""
        ...


@runtime_checkable
class DirectStream(Protocol):
    """A client or server stream that can send and receive without waking a task for each message."""

    def send_nowait(self, *pieces: bytes) -> bool:
        """Send the pieces as one message, or return False and do nothing if `send` would wait or fail.

        Do not call this while a task waits in `send`.
        """
        ...

    async def receive_each(self, take: Callable[[bytes], ResultT | None]) -> ResultT | None:
        """Pass each received message to the callback `take`, until `take` returns something but None.

        Return that value. `take` may run outside the caller's task, but its exceptions are raised here.
        The end of the stream, failures and cancellation behave as in `receive`.
        """
        ...


@runtime_checkable
class FramedStream(Protocol):
    """A connection with length-prefixed messages, whose handler can check a length before reading."""

    @property
    def call(self) -> IncomingCall:
        """The metadata of the connection, including the caller."""
        ...

    async def receive(self) -> bytes | None:
        """Return the next message, like `ServerStream.receive`."""
        ...

    @property
    def is_closed(self) -> bool:
        """Whether the client has disconnected. Messages that it sent earlier can still be read."""
        ...

    async def peek(self, count: int) -> tuple[int, bytes] | None:
        """Return the length and first `count` bytes of the next message, leaving it unread."""
        ...

    async def send(self, *pieces: bytes) -> None:
        """Send the pieces as one message, waiting for flow control. Only one task may send at a time."""
        ...

    def try_send(self, message: bytes) -> bool:
        """Send a message unless `send` would have to wait first, and return whether it was sent."""
        ...

    def claim(self, user: str) -> bool:
        """Count the connection against this user's share of the listener's connections.

        Call this method at most once. It returns False if the user already has too many connections,
        and the handler must then end.
        """
        ...


@runtime_checkable
class ByteStream(Protocol):
    """A client's connection as raw bytes, for a protocol that splits them into frames itself."""

    call: IncomingCall
    buffer: bytearray
    """The bytes that have arrived. The handler deletes the bytes that it has consumed."""
    received_bytes: int
    """The number of bytes that have arrived since the connection began."""
    is_closed: bool
    """Whether the client has left. What it sent before stays in `buffer`."""
    is_paused: bool
    """Whether reading from the connection is paused, until a call of `fill` needs more bytes."""
    on_writable: Callable[[], None] | None
    """A callback for when the client has caught up after `write` returned False."""
    on_input: Callable[[], None] | None
    """A callback for when bytes were added to `buffer`. It must not raise.

    It may consume bytes from `buffer`. Those do not count for a waiting call of `fill`, so the
    handler's task need not wake for them.
    """

    @property
    def unsent_bytes(self) -> int:
        """The number of written bytes that are still buffered in this process, waiting to be sent."""
        ...

    async def fill(self, size: int) -> bool:
        """Wait until `buffer` has this many bytes. Return False if the client left before that."""
        ...

    def write(self, data: bytes) -> bool:
        """Send or buffer the data. Return False if the client is slow, and writing should pause."""
        ...

    def claim(self, user: str) -> bool:
        """Count the connection against this user's share of the listener's connections.

        See `FramedStream.claim`.
        """
        ...


UnaryHandler = Callable[[IncomingCall, bytes], Awaitable[bytes]]
StreamHandler = Callable[[ServerStream], Awaitable[None]]
"""Handles a streaming call. Returning ends the call with OK, and raising CallFailed ends it with
that status. The handler is cancelled (asyncio.CancelledError) if the client abandons the call.
"""


@dataclass(frozen=True, slots=True)
class Service:
    """The handlers of one gRPC service, such as "streamlog.v1.LogService", by method name."""

    name: str
    unary: Mapping[str, UnaryHandler]
    streams: Mapping[str, StreamHandler]
    nodes_only: bool = False
    """Whether the service is hidden from clients."""
    admit: Callable[[IncomingCall], Awaitable[str]] | None = None
    """Authenticates a call where logins are required.

    A client listener calls it before reading any message of the call. It returns the caller's name,
    or "" if the method is public, and otherwise raises CallFailed. The result is used only for the
    listener's limits. Handlers do their own access checks.
    """
    before_tls: Callable[[str], bytes] | None = None
    """Returns the greeting that the TCP listener of this name sends before its TLS handshake.

    Anybody can read or alter the greeting. Listeners without TLS or with WebSocket do not send it.
    """


class ClientStream(Protocol):
    """The client's side of one streaming call."""

    async def send(self, message: bytes) -> None:
        """Send a message and wait until flow control accepts it.

        Only one task may send at a time. Cancelling the wait abandons the call.
        """
        ...

    async def receive(self) -> bytes | None:
        """Return the next message, or None if the server ended the call with OK.

        Raises CallFailed for any other status. Cancelling the wait abandons the call and may lose a
        message.
        """
        ...

    async def done_sending(self) -> None:
        """Half-close the stream. This side sends no more messages."""
        ...

    def cancel(self) -> None:
        """Cancel the call."""
        ...


class NetworkChannel(Protocol):
    """A connection to one address. It connects on first use and reconnects after a failure."""

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        """Call "/package.Service/Method". Raises CallFailed."""
        ...

    def stream(self, method: str) -> ClientStream:
        """Open a streaming call. A connection failure is raised by the first send or receive."""
        ...

    async def close(self) -> None:
        """End all calls."""
        ...


class NetworkListener(Protocol):
    """A server socket that is bound to an address and accepts calls."""

    @property
    def address(self) -> str:
        """The bound host:port. If port 0 was requested, it has the port that the system chose."""
        ...

    async def close(self, grace_ms: float) -> None:
        """Stop accepting calls, and cancel those that are still running after `grace_ms`."""
        ...


class Network(Protocol):
    """Carries unary and streaming calls of byte messages between nodes, and serves gRPC clients."""

    async def listen(
        self, address: str, services: Sequence[Service], name: str = "clients"
    ) -> NetworkListener:
        """Bind the address and serve the services on it.

        Other nodes call the listener with the default name. Clients may call any listener. Raises
        OSError(EADDRINUSE) if the port is in use.
        """
        ...

    def connect(self, address: str, node_id: int | None = None) -> NetworkChannel:
        """Return a channel without connecting yet.

        If `node_id` is given, a certificate that the server presents must belong to that node.
        """
        ...


class ComputeWorker:
    """Runs computations that would block the event loop.

    This base class runs them inline, as the simulator requires.
    """

    async def run(self, work: Callable[[], ResultT]) -> ResultT:
        """Run `work` and return its result.

        `work` must not share mutable state. It may keep running after the wait is cancelled.
        """
        return work()


@dataclass(frozen=True, slots=True)
class Ports:
    """A node's only access to the outside world: its clock, disk, network and source of randomness."""

    clock: MachineClock
    disk: Disk
    network: Network
    random: Random
    worker: ComputeWorker = ComputeWorker()
