"""Closes those connections of a gRPC listener that exceed a limit.

A connection is *anonymous* until its first call with valid credentials, and *authenticated*
afterwards. If the listener needs no login, only the last limit applies.

| limit | connections that are closed |
|---|---|
| Anonymous ones use ANONYMOUS_BYTES_MAX in all. | the largest ones of the address that uses most |
| An anonymous one had no successful call for ANONYMOUS_IDLE_S. | that one |
| Anonymous ones exceed half the listener's maximum. | the oldest of the address that has most |
| A user exceeds its share of the listener's maximum. | that user's newest ones |
| An address exceeds open.connections.per.address. | its anonymous ones, then its newest ones |

The last three limits spare a new connection for the handshake timeout, so that health probes and
`PeerEndpoint` get through.

grpcio cannot refuse a connection by address or limit a message's size by method, and it buffers a
whole message before Python sees it. So the limits are enforced by a *sweep*, a periodic check of
all sockets, and they can be exceeded between sweeps. SWEEP_PAUSE_RANGE_S bounds the pause between
sweeps. While anonymous callers are active, sweeps run as often as ACTIVE_SWEEP_TIME_SHARE allows,
but at least ACTIVE_SWEEP_PAUSE_S_MIN apart. A sweep also runs as soon as the process has grown by
SWEEP_AT_GROWTH_BYTES. Watching growth alone would not suffice, because freed memory is reused
without the process growing.

Concurrent calls are divided among the users too (`streamlog.model.shares`). A call that exceeds its
user's share is refused before its request is read.

A proxy in front of gRPC could enforce the limits exactly, but every byte would pass through Python.
"""

from __future__ import annotations

import asyncio
import logging
import mmap
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from streamlog.adapters.grpc.accepted_sockets import (
    AcceptedSocket,
    AcceptedSocketFinder,
    PeerAddress,
    iterate_in_time_slices,
    parse_grpc_peer,
)
from streamlog.adapters.grpc.options import CALLS_MAX
from streamlog.cluster.calls import to_call_failed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogRateLimiter
from streamlog.model.shares import SharedLimit, limit_for_hard_maximum, limit_with_reserve

ANONYMOUS_BYTES_MAX: Final = 16 << 20
BYTES_PER_OPEN_CALL: Final = 16 << 10
"""The memory that each open call without a login is assumed to use.

With ANONYMOUS_BYTES_MAX, this limits such calls to about a tenth of CALLS_MAX.
"""
CALLS_WITH_LOGINS_MAX: Final = (
    limit_with_reserve(CALLS_MAX) + ANONYMOUS_BYTES_MAX // BYTES_PER_OPEN_CALL
)
"""The most concurrent calls at a listener with logins, for users and anonymous callers together."""
ANONYMOUS_IDLE_S: Final = 60.0
SWEEP_PAUSE_RANGE_S: Final = (1.0, 10.0)
"""The shortest and the longest pause between two checks of all connections against the limits.

Within that range, the pause is chosen so that the checks take 1% of the time.
"""
ACTIVE_SWEEP_TIME_SHARE: Final = 0.05
"""The fraction of the event loop's time that checking all connections against the limits may take.

It applies while callers without a login are active.
"""
ACTIVE_SWEEP_PAUSE_S_MIN: Final = 0.01
SWEEP_AT_GROWTH_BYTES: Final = 8 << 20

_LOG = logging.getLogger(__name__)


@dataclass(slots=True)
class ConnectionLoginState:
    """The login and the recent calls of one connection's client."""

    is_authenticated: bool = False
    anonymous_calls: int = 0
    """The number of open calls that have no known user."""
    last_call_at_s: float = 0.0
    last_success_at_s: float = 0.0
    user: str = ""
    """The user who made the first call with valid credentials."""


class GrpcConnectionLimiter:
    """Enforces the limits on the connections and calls of one gRPC listener."""

    def __init__(
        self,
        listener: str,
        *,
        logins: bool,
        connections_max: int,
        per_address: int,
        spared_ms: float,
    ) -> None:
        """Set the limits. `logins` says whether callers must log in.

        `per_address` is the most connections from one IP address, or 0 for no limit. A new connection is
        exempt from the limits on the number of connections for its first `spared_ms` milliseconds.
        """
        self._listener_name = listener
        self._requires_login = logins
        self._anonymous_connections_max = connections_max // 2
        self._connections_per_address_max = per_address
        self._user_connections_limit = limit_for_hard_maximum(connections_max)
        self._user_call_limit = SharedLimit(CALLS_MAX)
        self._grace_period_s = spared_ms / 1_000
        self._login_states_by_peer: dict[PeerAddress, ConnectionLoginState] = {}
        self._open_anonymous_call_count = 0
        self._anonymous_call_started = asyncio.Event()
        self._log_limit = LogRateLimiter(time.monotonic)

    def record_call_start(self, peer: str) -> ConnectionLoginState:
        """Record that a call begins, and return the state of its connection.

        `peer` is gRPC's name for the client's address.
        """
        if (
            login_state := self._login_states_by_peer.get(peer_address := parse_grpc_peer(peer))
        ) is None:
            login_state = self._login_states_by_peer[peer_address] = ConnectionLoginState()
        login_state.last_call_at_s = time.monotonic()
        return login_state

    @contextmanager
    def count_anonymous_call(self, login_state: ConnectionLoginState) -> Iterator[None]:
        """Count a call as unauthenticated while the block runs, to limit the memory that such calls use."""
        login_state.anonymous_calls += 1
        self._open_anonymous_call_count += 1
        self._anonymous_call_started.set()
        try:
            yield
            login_state.last_success_at_s = time.monotonic()
        finally:
            login_state.anonymous_calls -= 1
            self._open_anonymous_call_count -= 1

    def count_user_call(self, user: str) -> AbstractContextManager[None]:
        """Return a context manager that counts a call against the user's share of concurrent calls.

        Raises CallFailed if that share is used up.
        """
        call_limit = self._user_call_limit
        if not call_limit.may_take(user):
            error_message = f"{call_limit.used:,} calls are under way at this listener{call_limit.describe_user_share(user)}"
            raise to_call_failed(
                StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=1_000)
            )
        return call_limit.holding(user)

    async def enforce(self, socket_finder: AcceptedSocketFinder) -> None:
        """Periodically close the connections that exceed a limit, until cancelled.

        Return immediately if no limit applies.
        """
        shortest_pause_s, longest_pause_s = SWEEP_PAUSE_RANGE_S
        while self._requires_login or self._connections_per_address_max:
            began_s = time.monotonic()
            start_cpu_time_s = time.thread_time()
            try:
                await self._close_excess_connections(
                    await socket_finder.find_connections(), began_s
                )
                sweep_cpu_time_s = time.thread_time() - start_cpu_time_s
                with suppress(TimeoutError):
                    async with asyncio.timeout(
                        min(longest_pause_s, max(shortest_pause_s, 100 * sweep_cpu_time_s))
                    ):
                        await self._wait_for_urgent_sweep(
                            began_s + sweep_cpu_time_s / ACTIVE_SWEEP_TIME_SHARE
                        )
            except OSError as error:
                if self._log_limit.allows("", reason := str(error)):
                    _LOG.error("connection_limits_failed", extra={"reason": reason})
                await asyncio.sleep(shortest_pause_s)

    async def _wait_for_urgent_sweep(self, next_sweep_at_s: float) -> None:
        """Wait until calls without a login make it necessary to check the connections early.

        While there are such calls, the wait ends at the monotonic time `next_sweep_at_s`, or sooner if the
        process's memory has grown by SWEEP_AT_GROWTH_BYTES.
        """
        sweep_threshold_bytes = self._estimate_process_memory_bytes() + SWEEP_AT_GROWTH_BYTES
        while True:
            if not self._open_anonymous_call_count:
                await self._anonymous_call_started.wait()
            self._anonymous_call_started.clear()
            await asyncio.sleep(ACTIVE_SWEEP_PAUSE_S_MIN)
            if (
                time.monotonic() >= next_sweep_at_s
                or self._estimate_process_memory_bytes() > sweep_threshold_bytes
            ):
                return

    def _estimate_process_memory_bytes(self) -> int:
        resident_pages = int(Path("/proc/self/statm").read_bytes().split()[1])
        return (
            resident_pages * mmap.PAGESIZE + self._open_anonymous_call_count * BYTES_PER_OPEN_CALL
        )

    async def _close_excess_connections(
        self, sockets: list[AcceptedSocket], began_s: float
    ) -> None:
        peers = {connection.peer for connection in sockets}
        # Keep callers that arrived during the search, which may have missed their sockets.
        self._login_states_by_peer = {
            peer: login_state
            for peer, login_state in self._login_states_by_peer.items()
            if peer in peers or login_state.last_call_at_s >= began_s
        }
        default_login_state = ConnectionLoginState(is_authenticated=not self._requires_login)
        login_states_by_connection = {
            connection: self._login_states_by_peer.get(connection.peer, default_login_state)
            for connection in sockets
        }

        async def close(over: Iterable[AcceptedSocket], reason: str) -> None:
            async for connection in iterate_in_time_slices(list(over)):
                del login_states_by_connection[connection]
                connection.shut_down()
                if self._log_limit.allows(host := connection.peer[0], reason):
                    _LOG.warning(
                        "connection_closed",
                        extra={"listener": self._listener_name, "peer": host, "reason": reason},
                    )

        oversized_connections = _choose_sockets_to_close(
            await _estimate_anonymous_bytes(login_states_by_connection), ANONYMOUS_BYTES_MAX
        )
        await close(oversized_connections, "too many bytes or calls before a login")
        await close(
            _idle_anonymous_sockets(login_states_by_connection, began_s - ANONYMOUS_IDLE_S),
            "no login in time",
        )
        login_states_by_connection = {
            connection: login_states_by_connection[connection]
            for connection in login_states_by_connection
            if connection.first_seen_at_s <= began_s - self._grace_period_s
        }
        anonymous_weights = {
            connection: 1
            for connection, caller in login_states_by_connection.items()
            if not caller.is_authenticated
        }
        await close(
            _choose_sockets_to_close(anonymous_weights, self._anonymous_connections_max),
            "too many without a login",
        )
        connections_over_share = _sockets_over_user_share(
            login_states_by_connection, self._user_connections_limit
        )
        await close(connections_over_share, "its user has used up its share of open.connections")
        if self._connections_per_address_max:
            await close(
                _sockets_over_address_limit(
                    login_states_by_connection, self._connections_per_address_max
                ),
                "over open.connections.per.address",
            )


async def _estimate_anonymous_bytes(
    login_states_by_connection: Mapping[AcceptedSocket, ConnectionLoginState],
) -> dict[AcceptedSocket, int]:
    """Estimate the memory that each connection without a login uses.

    The estimate is the bytes received since the connection was last seen without an open call, plus
    BYTES_PER_OPEN_CALL for each open call.
    """
    bytes_by_connection: dict[AcceptedSocket, int] = {}
    async for connection, login_state in iterate_in_time_slices(login_states_by_connection.items()):
        if not login_state.is_authenticated and (received_bytes := connection.received_bytes()):
            bytes_by_connection[connection] = (
                received_bytes
                - connection.released_bytes
                + login_state.anonymous_calls * BYTES_PER_OPEN_CALL
            )
            if not login_state.anonymous_calls:
                connection.released_bytes = received_bytes
    return bytes_by_connection


def _idle_anonymous_sockets(
    login_states_by_connection: Mapping[AcceptedSocket, ConnectionLoginState], idle_cutoff_s: float
) -> Iterator[AcceptedSocket]:
    for connection, login_state in login_states_by_connection.items():
        if (
            not login_state.is_authenticated
            and max(connection.first_seen_at_s, login_state.last_success_at_s) < idle_cutoff_s
        ):
            yield connection


def _sockets_over_address_limit(
    login_states_by_connection: Mapping[AcceptedSocket, ConnectionLoginState],
    connections_per_address_max: int,
) -> Iterator[AcceptedSocket]:
    """Yield the connections to close because their IP address has more than `connections_per_address_max`.

    Connections without a login are chosen before authenticated ones.
    """
    count_by_address: Counter[str] = Counter()
    for connection in sorted(
        login_states_by_connection,
        key=lambda connection: not login_states_by_connection[connection].is_authenticated,
    ):
        count_by_address[connection.peer[0]] += 1
        if count_by_address[connection.peer[0]] > connections_per_address_max:
            yield connection


def _sockets_over_user_share(
    login_states_by_connection: Mapping[AcceptedSocket, ConnectionLoginState], limit: int
) -> Iterator[AcceptedSocket]:
    """Yield the newest connections of each user who has more than its share of `limit` connections."""
    if len(login_states_by_connection) <= limit:
        return
    shared_connection_limit = SharedLimit(limit)
    for connection in sorted(
        login_states_by_connection, key=lambda connection: connection.first_seen_at_s
    ):
        if not (user := login_states_by_connection[connection].user):
            continue
        if shared_connection_limit.may_take(user):
            shared_connection_limit.take(user)
        else:
            yield connection


def _choose_sockets_to_close(
    weights: Mapping[AcceptedSocket, int], limit: int
) -> Iterator[AcceptedSocket]:
    """Yield connections to close until the total weight of the remaining ones is within `limit`.

    A connection's weight is what it counts against the limit, such as its bytes of memory. The IP
    address with the largest total comes first, and within an address the heaviest connection.
    """
    weight_by_address: Counter[str] = Counter()
    for connection, weight in weights.items():
        weight_by_address[connection.peer[0]] += weight
    excess_weight = weight_by_address.total() - limit
    for connection in sorted(
        weights,
        key=lambda connection: (-weight_by_address[connection.peer[0]], -weights[connection]),
    ):
        if excess_weight <= 0:
            return
        excess_weight -= weights[connection]
        yield connection
