"""The protocols through which the client reaches the network, the clock and random numbers.

The transport has the shape of a gRPC client whose messages are bytes.
`connections/grpc_transport.py` implements it with real sockets, and the simulator adapts its own
network. The asyncio client starts threads, reads clocks and draws random numbers through an
`Environment`, so that it runs unchanged on a simulated event loop.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final, Protocol

from streamlog.client.open_transactions import OpenTransactions

LOGIN_METHOD: Final = "/streamlog.v1.AccessService/Login"
"""The only method whose messages contain credentials."""


class TransportError(Exception):
    """A call ended with a status other than OK.

    `code` is a google.rpc.Code number. `details` is the serialized google.rpc.Status from the
    `grpc-status-details-bin` trailer. It is empty if the transport itself or a proxy failed.
    """

    def __init__(self, code: int, message: str, details: bytes = b"") -> None:
        self.code = code
        self.message = message
        self.details = details
        super().__init__(f"status {code}: {message}")


class NotSent(TransportError):
    """A transport error from before the request was sent, so the call had no effect."""


class TlsError(NotSent):
    """The client and the node could not agree on TLS."""


class TransportStream(Protocol):
    """The client's side of one streaming call."""

    async def send(self, message: bytes) -> None:
        """Send a message, and wait until flow control accepts it. Only one task may send at a time."""
        ...

    async def receive(self) -> bytes | None:
        """Return the next message, or None if the server ended with OK. Raises TransportError."""
        ...

    async def done_sending(self) -> None:
        """Half-close the stream, which signals that no more messages follow."""
        ...

    def cancel(self) -> None:
        """Cancel the call."""
        ...


class TransportChannel(Protocol):
    """A connection to one address. It connects on first use, and again after a loss."""

    async def unary(self, method: str, request: bytes, timeout_ms: float) -> bytes:
        """Send one serialized request, and return the serialized response. Raises TransportError.

        `method` has the form "/package.Service/Method".
        """
        ...

    def stream(self, method: str) -> TransportStream:
        """Open a streaming call. A failure to connect is raised by the first send or receive."""
        ...

    async def close(self) -> None:
        """Close the connection, which ends all calls in progress on it."""
        ...


class AuthorizingChannel(TransportChannel, Protocol):
    """A channel whose calls can carry an `authorization` header, which a client with a login needs."""

    async def unary(
        self, method: str, request: bytes, timeout_ms: float, *, authorization: str = ""
    ) -> bytes: ...

    def stream(self, method: str, *, authorization: str = "") -> TransportStream: ...


class Connector(Protocol):
    """Creates the channels through which a client reaches nodes: gRPC ones, or simulated ones."""

    def connect(self, address: str) -> TransportChannel:
        """Return a channel to "host:port" without connecting yet."""
        ...


class ClientClock(Protocol):
    """The client's source of time."""

    def monotonic_ms(self) -> float:
        """Return the event loop's time in milliseconds. It never goes back."""
        ...

    def wall_ms(self) -> int:
        """Return the Unix time in milliseconds. Use it for timestamps, and never for timeouts."""
        ...


class ClientRandom(Protocol):
    """The source of jitter, nonces, salts and API keys. Outside tests it is `random.SystemRandom`."""

    def random(self) -> float:
        """Return a uniformly distributed number in [0, 1)."""
        ...


async def _run_inline(work: Callable[[], Any]) -> Any:
    return work()


@dataclass(frozen=True, slots=True)
class Environment:
    """The network, the clocks and the random numbers that a client uses, which tests can replace."""

    connector: Connector
    clock: ClientClock
    random: ClientRandom
    waking_clock: ClientClock | None = None
    """A clock that keeps running while the machine is suspended, or None to use `clock` for that."""
    offload: Callable[[Callable[[], Any]], Awaitable[Any]] = _run_inline
    """A function that runs blocking work, such as hashing a password or calling a token function."""
    tracing: object = None
    """The client's `Tracing`, or None if tracing is off. Read it with `tracing_option.tracing_of`."""
    open_transactions: OpenTransactions | None = None
    """The transactions of a `Client`'s producers, or None for an object that has no `Client`."""

    def random_bytes(self, count: int) -> bytes:
        """Return bytes from this environment's `random`, which is cryptographic outside tests."""
        return bytes(int(self.random.random() * 256) for _ in range(count))

    @property
    def session_clock(self) -> ClientClock:
        """The clock that times group sessions and tokens. It keeps running while the machine sleeps."""
        return self.waking_clock or self.clock
