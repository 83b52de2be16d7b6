"""The client's cache of the cluster's nodes, topics, partitions and leaders.

The cache is filled from GetMetadata, which any node answers, and from hints in leaders' responses.
It is refreshed periodically, and whenever something contradicts it.

Only one metadata request runs at a time, and all waiting callers share its response. Each caller
waits only for its own timeout. A caller that looks for a topic asks only for the topics that are
unknown.

Invariant: the term of a partition's known leader never decreases. A response with a lower term is
stale and is ignored.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeVar

from google.protobuf.message import Message

from streamlog.client.arguments import as_ms, check_range, checked_string_list, topic_name
from streamlog.client.connections.backoff import RETRY_MS_FIRST, RETRY_MS_MAX, Backoff, RetryBudget
from streamlog.client.connections.connection import NodeConnection, NodeConnectionPool, ResponseT
from streamlog.client.connections.real_environment import build_environment
from streamlog.client.errors import (
    ClientError,
    ConnectionLost,
    PermissionDenied,
    TlsFailed,
    TopicUnknown,
    copy_error,
    error_from_proto,
    is_access_error,
    local_error,
)
from streamlog.client.records import TopicPartition
from streamlog.client.security import Security
from streamlog.client.transport import Environment
from streamlog.model.errors import DEADLINE_EXCEEDED, UNAVAILABLE, Reason
from streamlog.model.redaction import redact_urls
from streamlog.v1.log_service_pb2 import (
    GetMetadataRequest,
    GetMetadataResponse,
    TopicMetadata,
)

METADATA_AGE_MS_MAX: Final = 60_000
"""The longest time between two refreshes, which find new partitions and moved nodes."""
REFRESH_SPACING_MS_FIRST: Final = 20
REFRESH_SPACING_MS_MAX: Final = 250
"""The longest pause between two metadata refreshes while partition leaders are unknown.

Pausing limits the load on the nodes during an election.
"""
NODE_TIMEOUT_MS_FIRST: Final = 1_000
"""How long the first attempt at each node may take, for a request that any node can answer."""
SILENT_NODE_AVOID_MS: Final = 30_000
"""How long, after a node has failed to answer, the client tries all other nodes before it."""
TOPICS_PER_REQUEST_MAX: Final = 1_000
TOPIC_NAME_CHARACTERS_MAX: Final = 249
"""The longest valid topic name. A longer one could make a shared request too large."""

PartitionId = tuple[int, int]
"""Topic id and partition number."""

_FoundT = TypeVar("_FoundT")


@dataclass(slots=True)
class CachedLeader:
    """The known leader of a partition. A node id of 0 means that none is known."""

    leader_node_id: int = 0
    leader_term: int = 0


@dataclass(slots=True)
class CachedTopic:
    """The cached metadata of a topic."""

    name: str
    topic_id: int
    batch_bytes_max: int
    routing_partitions: int
    routing_epoch: int
    retention_ms: int = 0
    """The topic's retention, or 0 if it is unlimited or unknown."""
    partitions: list[CachedLeader] = field(default_factory=list)
    compacted: bool = False


@dataclass(frozen=True, slots=True)
class CallPolicy:
    """The timeouts for a client's calls to the cluster.

    Each time is a number of milliseconds, 0 or more, or a timedelta.

    Args:
        request_timeout_ms: The timeout of one attempt at one node (default 10,000).
        total_timeout_ms: The timeout of a whole call, over all nodes and retries (default 30,000).
        unknown_topic_wait_ms: How long to keep looking for an unknown topic before raising
            TopicUnknown (default 1,000). A new topic takes a moment to reach every node.
        bootstrap_first: If True, ask the bootstrap addresses before other nodes. This suits a
            client that runs next to one node and should see what that node knows.

    Example:
        ```python
        from streamlog.client import CallPolicy, Client

        impatient = CallPolicy(request_timeout_ms=1_000, total_timeout_ms=3_000)
        async with Client("127.0.0.1:9092", policy=impatient) as client:
            print(await client.admin().list_topics())
        ```
    """

    request_timeout_ms: float = 10_000
    total_timeout_ms: float = 30_000
    unknown_topic_wait_ms: float = 1_000
    bootstrap_first: bool = False

    def __post_init__(self) -> None:
        for name in ("request_timeout_ms", "total_timeout_ms", "unknown_topic_wait_ms"):
            object.__setattr__(self, name, as_ms(getattr(self, name)))
            check_range(name, getattr(self, name), 0, math.inf)


class ClusterMetadata:
    """Caches the cluster's metadata, and makes the calls that any node can answer."""

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        environment: Environment | None = None,
    ) -> None:
        self.policy = checked_call_policy(policy)
        self._bootstrap = parse_bootstrap(bootstrap)
        self.environment = build_environment(client_id, security, environment)
        self.connections = NodeConnectionPool(self.environment, client_id, self._is_reported_down)
        self._addresses: dict[int, str] = {}
        self._fallback_addresses: Sequence[str] = ()
        """The advertised addresses that are tried only after all others."""
        self._live_node_ids: dict[int, None] = {}
        self._topics: dict[str, CachedTopic] = {}
        self._topic_names_by_id: dict[int, str] = {}
        self._tracked_topics: dict[str, None] = {}
        """The names of the topics that a lookup has found, which every metadata refresh includes.

        A topic stays here even if it is deleted and recreated.
        """
        self._topics_being_looked_up: dict[str, None] = {}
        """The names of the topics whose metadata a caller is currently waiting for."""
        self._topic_errors: dict[str, ClientError] = {}
        self._listeners: list[Callable[[], None]] = []
        self._round_robin_counter = int(self.environment.random.random() * 1024)
        self._node_avoided_until_ms: dict[str, float] = {}
        self._response_count = 0
        self._refresh_count = 0
        """The number of completed metadata refreshes that covered all topics in use."""
        self._last_attempt_error: ClientError | None = None
        """The error of the last failed call to a node, or None if a node has answered since."""
        self._login_error: ClientError | None = None
        """The login or permission error of the last refresh, if it was refused."""
        self._request_lock = asyncio.Lock()
        self._refresh_wanted = asyncio.Event()

    # Cached values -------------------------------------------------------------------------

    def known_topic(self, name: str) -> CachedTopic | None:
        """Return the topic from the cache, or None."""
        return self._topics.get(name)

    def is_topic_tracked(self, name: str) -> bool:
        """Return whether refreshes include this topic, because it was found or is being looked up."""
        return name in self._tracked_topics or name in self._topics_being_looked_up

    def topic_error(self, name: str) -> ClientError | None:
        """Return the error that the latest metadata response reported for this topic, or None."""
        return self._topic_errors.get(name)

    def topic_name_of(self, topic_id: int) -> str:
        """Return the name of a cached topic, or ""."""
        return self._topic_names_by_id.get(topic_id, "")

    def access_error(self, name: str) -> ClientError | None:
        """Return the login or permission error that denies the client this topic's metadata, if any."""
        error = self._topic_errors.get(name)
        return self._login_error or (error if isinstance(error, PermissionDenied) else None)

    def leader_address(self, topic_id: int, partition: int) -> str | None:
        """Return the "host:port" of a partition's leader, or None if none is known."""
        cached_leader = self._partition(topic_id, partition)
        return (
            self._addresses.get(cached_leader.leader_node_id) if cached_leader is not None else None
        )

    def note_leader(
        self, topic_id: int, partition: int, *, node_id: int, term: int, address: str = ""
    ) -> bool:
        """Cache the partition leader that a node reported, and return whether that changed the cache.

        The report is ignored if its Raft term is lower than the cached one.
        """
        cached_leader = self._partition(topic_id, partition)
        if cached_leader is None or term < cached_leader.leader_term or node_id == 0:
            return False
        if address and node_id not in self._addresses:
            self._addresses[node_id] = address
            self._live_node_ids[node_id] = None
        has_leader_changed = (node_id, term) != (
            cached_leader.leader_node_id,
            cached_leader.leader_term,
        )
        if term == cached_leader.leader_term and cached_leader.leader_node_id != 0:
            return False  # A term has only one leader, and we know it.
        cached_leader.leader_node_id = node_id
        cached_leader.leader_term = term
        return has_leader_changed

    def apply_not_leader_hint(self, topic_id: int, partition: int, error: ClientError) -> bool:
        """Cache the leader that a NOT_LEADER error names, and return whether that changed the cache."""
        try:
            node_id = int(error.metadata.get("leader_node_id", "0"))
            term = int(error.metadata.get("leader_term", "0"))
        except ValueError:
            return False
        address = error.metadata.get("leader_address", "")
        return self.note_leader(topic_id, partition, node_id=node_id, term=term, address=address)

    def _partition(self, topic_id: int, partition: int) -> CachedLeader | None:
        topic = self._topics.get(self._topic_names_by_id.get(topic_id, ""))
        if topic is None or partition >= len(topic.partitions):
            return None
        return topic.partitions[partition]

    # Requests ------------------------------------------------------------------------------

    def add_refresh_listener(self, listener: Callable[[], None]) -> None:
        """Register a function to call after each refresh."""
        self._listeners.append(listener)

    def request_refresh(self) -> None:
        """Ask the background task to refresh the metadata soon, because the cache seems stale."""
        self._refresh_wanted.set()

    async def topic(
        self,
        name: str,
        *,
        partitions: int = 0,
        since_ms: float | None = None,
        timeout_ms: float | None = None,
    ) -> CachedTopic:
        """Return a topic, asking the cluster if it is unknown or has fewer than `partitions`.

        New partitions take a moment to reach every node. After `unknown_topic_wait_ms` the topic is
        returned with the partitions that it has. Timeouts count from `since_ms` on the monotonic
        clock, or from now.

        Raises:
            TopicUnknown: No node knows the topic after `unknown_topic_wait_ms`.
            ConnectionLost: No node answered within `timeout_ms` (default `total_timeout_ms`).
            ClientError: The name is not allowed (INVALID_TOPIC_NAME).
            TypeError: The name is not a string.
            ValueError: The name is empty.
        """
        if len(topic_name(name)) > TOPIC_NAME_CHARACTERS_MAX:
            raise local_error(
                Reason.INVALID_TOPIC_NAME,
                f"topic name {name[:20]!r}… has {len(name)} characters; allowed are 1 to"
                f" {TOPIC_NAME_CHARACTERS_MAX}",
            )
        read_clock_ms = self.environment.clock.monotonic_ms
        started_at_ms = read_clock_ms() if since_ms is None else since_ms
        total_timeout_ms = self.policy.total_timeout_ms if timeout_ms is None else timeout_ms
        unknown_topic_deadline_ms = started_at_ms + self.policy.unknown_topic_wait_ms
        backoff = Backoff(RETRY_MS_FIRST, RETRY_MS_MAX, self.environment.random)
        seen_response_count = self._response_count
        try:
            while (cached_topic := self._topics.get(name)) is None or len(
                cached_topic.partitions
            ) < partitions:
                self._topics_being_looked_up[name] = None
                try:
                    await self._fetch_or_share_response(
                        seen_response_count, started_at_ms + total_timeout_ms - read_clock_ms()
                    )
                except ClientError:
                    if name in self._topics or name not in self._topic_errors:
                        raise
                    raise copy_error(
                        self._topic_errors[name]
                    ) from None  # An earlier response says more.
                seen_response_count = self._response_count
                cached_topic, error = self._topics.get(name), self._topic_errors.get(name)
                if cached_topic is None and error is None:
                    continue  # The shared request began before this topic was sought.
                if read_clock_ms() >= unknown_topic_deadline_ms or (
                    error and error.reason != Reason.UNKNOWN_TOPIC.name
                ):
                    if cached_topic is None:
                        assert error is not None
                        raise copy_error(error)
                    break
                if cached_topic is None or len(cached_topic.partitions) < partitions:
                    await asyncio.sleep(backoff.next_delay_ms() / 1000)
        finally:
            self._topics_being_looked_up.pop(name, None)
        self._tracked_topics[name] = None
        return cached_topic

    async def retry_if_topic_recreated(self, look_up: Callable[[], Awaitable[_FoundT]]) -> _FoundT:
        """Run a lookup, and repeat it once if it failed because a topic was recreated with a new id."""
        cached_topic_ids = list(self._topic_names_by_id)
        try:
            return await look_up()
        except TopicUnknown:
            if cached_topic_ids:
                await self.refresh()
            if all(topic_id in self._topic_names_by_id for topic_id in cached_topic_ids):
                raise
        return await look_up()

    async def partition_ids(
        self, partitions: Iterable[TopicPartition]
    ) -> dict[TopicPartition, PartitionId]:
        """Resolve partitions to (topic id, number) pairs.

        Raises ValueError for a partition that does not exist, and whatever `topic` raises.
        """
        ids: dict[TopicPartition, PartitionId] = {}
        for topic_partition in partitions:
            topic = await self.topic(
                topic_partition.topic, partitions=topic_partition.partition + 1
            )
            if not 0 <= topic_partition.partition < len(topic.partitions):
                raise ValueError(
                    f"topic {topic_partition.topic!r} has partitions 0 to {len(topic.partitions) - 1}, "
                    f"not {topic_partition.partition}"
                )
            ids[topic_partition] = (topic.topic_id, topic_partition.partition)
        return ids

    async def refresh(self) -> None:
        """Fetch the metadata of all topics in use again. Concurrent callers share one request.

        Raises ClientError if no node answers within `total_timeout_ms`.
        """
        await self._fetch_or_share_response(
            self._refresh_count, self.policy.total_timeout_ms, everything=True
        )

    async def _fetch_or_share_response(
        self, seen_response_count: int, timeout_ms: float, *, everything: bool = False
    ) -> None:
        """Send a metadata request, unless another caller's request has been answered in the meantime.

        The request covers the topics that callers are waiting for, or with `everything` all topics in
        use. `seen_response_count` is the number of responses of that kind that the caller already knows of. Raises
        ClientError if no node answers in time.
        """
        try:
            async with asyncio.timeout(max(0, timeout_ms) / 1_000), self._request_lock:
                if (
                    self._refresh_count if everything else self._response_count
                ) == seen_response_count:
                    await self._fetch_topics(
                        {**self._topics_being_looked_up, **self._tracked_topics}
                        if everything
                        else self._topics_being_looked_up
                    )
                    self._response_count += 1
                    self._refresh_count += everything
                    self._notify_listeners()
        except TimeoutError:
            raise self._no_answer_error() from None

    def _notify_listeners(self) -> None:
        for listener in self._listeners:
            listener()

    async def _fetch_topics(self, topics: Mapping[str, None]) -> None:
        """Request the metadata of these topics and cache it, retrying without an overall timeout."""
        names = sorted(topics)
        relevant_topics = {**self._topics_being_looked_up, **self._tracked_topics}
        self._topic_errors = {
            name: error for name, error in self._topic_errors.items() if name in relevant_topics
        }
        for start_index in range(0, max(1, len(names)), TOPICS_PER_REQUEST_MAX):
            response = await self.call_any_node(
                GetMetadataRequest(
                    topics=names[start_index : start_index + TOPICS_PER_REQUEST_MAX]
                ),
                GetMetadataResponse,
                idempotent=True,
                timeout_ms=math.inf,
            )
            self._apply_response(response)

    def _no_answer_error(self) -> ClientError:
        if self._last_attempt_error is not None:
            return copy_error(self._last_attempt_error, indefinite=False)
        return ConnectionLost("no node answered in time", code=UNAVAILABLE, retriable=True)

    async def keep_fresh(self) -> None:
        """Refresh the metadata periodically and after each `request_refresh`, until cancelled.

        The object that owns this cache runs it as a background task.
        """
        backoff = Backoff(REFRESH_SPACING_MS_FIRST, REFRESH_SPACING_MS_MAX, self.environment.random)
        read_clock_ms = self.environment.clock.monotonic_ms
        while True:
            idle_since_ms = read_clock_ms()
            try:
                async with asyncio.timeout(METADATA_AGE_MS_MAX / 1000):
                    await self._refresh_wanted.wait()
            except TimeoutError:
                pass  # The periodic refresh is due.
            if read_clock_ms() - idle_since_ms > REFRESH_SPACING_MS_MAX:
                backoff.reset()
            self._refresh_wanted.clear()
            try:
                await self.refresh()
            except ClientError as error:
                if is_access_error(error):
                    self._login_error = error
                    self._notify_listeners()
                else:
                    self._refresh_wanted.set()
            await asyncio.sleep(backoff.next_delay_ms() / 1000)

    async def call_any_node(
        self,
        request: Message,
        response: type[ResponseT],
        *,
        idempotent: bool,
        timeout_ms: float | None = None,
        wait_ms: float = 0,
        on_repeat: Callable[[], None] | None = None,
        on_failure: Callable[[ClientError], None] | None = None,
    ) -> ResponseT:
        """Call a method that any node answers, trying nodes in turn until the total timeout.

        A failure that may have taken effect is retried only if the call is idempotent. An
        idempotent call also leaves a silent node quickly, and allows more time in each round.
        `wait_ms` is how long the node may hold the call on purpose, and is added to each attempt.
        `on_repeat` is called before an attempt that may have taken effect is repeated.
        `on_failure` is called with the error of each round in which no node has answered.

        Raises the last ClientError. Raises TlsFailed at once if no node has ever answered and all
        fail in that way.
        """
        total_ms = self.policy.total_timeout_ms if timeout_ms is None else timeout_ms
        retry_budget = RetryBudget(self.environment, total_ms)
        node_timeout_ms = NODE_TIMEOUT_MS_FIRST if idempotent else self.policy.request_timeout_ms
        error: ClientError | None = None
        while True:
            has_only_tls_failures = not self.connections.cluster_id
            for connection in self.connections_to_try():
                remaining_ms = retry_budget.remaining_ms
                if remaining_ms <= 0:
                    break
                attempt_timeout_ms = min(
                    remaining_ms, node_timeout_ms, self.policy.request_timeout_ms
                )
                try:
                    call = connection.unary(request, response, attempt_timeout_ms + wait_ms)
                    answer = await (connection.watch.wait(call) if idempotent else call)
                except ClientError as failure:
                    if failure.code == DEADLINE_EXCEEDED and isinstance(failure, ConnectionLost):
                        self.avoid_silent_node(connection.address)
                    if not failure.retriable or (failure.indefinite and not idempotent):
                        raise
                    if failure.indefinite and on_repeat is not None:
                        on_repeat()
                    has_only_tls_failures = has_only_tls_failures and isinstance(failure, TlsFailed)
                    self._last_attempt_error = error = _more_informative_error(failure, error)
                else:
                    self._last_attempt_error = self._login_error = None
                    return answer
            if has_only_tls_failures and isinstance(error, TlsFailed):
                error.retriable = False
                raise error
            if error is not None and on_failure is not None:
                on_failure(error)
            node_timeout_ms *= 2
            if not await retry_budget.pause(error.retry_after_ms if error else 0):
                raise error or self._no_answer_error()

    def connections_to_try(self) -> list[NodeConnection]:
        """Return the connections in the order in which to try them for a call that any node can answer.

        Live nodes come first, in rotating order, then the bootstrap addresses, and then the fallback
        addresses. `bootstrap_first` swaps the first two groups. Nodes that recently timed out come last.
        """
        self._round_robin_counter += 1
        live_addresses = [
            self._addresses[node_id]
            for node_id in self._live_node_ids
            if node_id in self._addresses
        ]
        ordered_addresses: dict[str, None] = {}
        address_lists = (live_addresses, self._bootstrap)
        ordered_address_lists = (
            reversed(address_lists) if self.policy.bootstrap_first else address_lists
        )
        for addresses in (*ordered_address_lists, self._fallback_addresses):
            start_index = self._round_robin_counter % len(addresses) if addresses else 0
            for address in (*addresses[start_index:], *addresses[:start_index]):
                ordered_addresses[address] = None
        now_ms = self.environment.clock.monotonic_ms()
        avoided_until_ms = self._node_avoided_until_ms = {
            address: expires_at_ms
            for address, expires_at_ms in self._node_avoided_until_ms.items()
            if now_ms < expires_at_ms
        }
        return [
            self.connections.to(address)
            for address in sorted(ordered_addresses, key=avoided_until_ms.__contains__)
        ]

    def avoid_silent_node(self, address: str) -> None:
        """For a while, try an unresponsive node after all others, because calls to it time out."""
        self._node_avoided_until_ms[address] = (
            self.environment.clock.monotonic_ms() + SILENT_NODE_AVOID_MS
        )

    async def load_fallback_addresses(self, connection: NodeConnection) -> None:
        """Ask a node for all nodes' addresses, to try them if the bootstrap addresses stop answering.

        A client that looks up no topics would never learn these addresses otherwise. They are only a
        fallback, because the client may be unable to reach them. A failure of the request is ignored.
        """
        if (answer := await _ask_for_nodes(connection)) is not None:
            self._fallback_addresses = [node.address for node in answer.nodes if node.address]

    async def _is_reported_down(self, silent_connection: NodeConnection) -> bool:
        """Ask another node whether it has also lost contact with the unresponsive node `silent_connection`.

        The first node that answers decides. Return False if none answers.
        """
        for connection in self.connections_to_try():
            if connection is silent_connection or (
                silent_connection.node_id and connection.node_id == silent_connection.node_id
            ):
                continue
            if (response := await _ask_for_nodes(connection)) is None:
                self.avoid_silent_node(connection.address)
                continue
            is_down = any(
                not node.live
                and (
                    node.node_id == silent_connection.node_id
                    or node.address == silent_connection.address
                )
                for node in response.nodes
            )
            if is_down:
                self.avoid_silent_node(silent_connection.address)
            return is_down
        return False

    # Responses -----------------------------------------------------------------------------

    def _apply_response(self, response: GetMetadataResponse) -> None:
        self._addresses = {node.node_id: node.address for node in response.nodes}
        self._live_node_ids = {node.node_id: None for node in response.nodes if node.live}
        for topic in response.topics:
            if topic.HasField("error"):
                error = self._topic_errors[topic.name] = error_from_proto(topic.error)
                if not isinstance(error, PermissionDenied):
                    # A denied topic stays cached, so that its leaders can report when the denial
                    # ends.
                    self._forget_topic(topic.name)
            else:
                self._topic_errors.pop(topic.name, None)
                self._cache_topic(topic)

    def _forget_topic(self, name: str) -> None:
        cached_topic = self._topics.pop(name, None)
        if cached_topic is not None:
            self._topic_names_by_id.pop(cached_topic.topic_id, None)

    def _cache_topic(self, topic: TopicMetadata) -> None:
        previous_topic = self._topics.get(topic.name)
        if previous_topic is not None and previous_topic.topic_id != topic.topic_id:
            self._forget_topic(topic.name)  # The topic was recreated.
            previous_topic = None
        partition_count = len(topic.partitions)
        cached_topic = previous_topic or CachedTopic(topic.name, topic.topic_id, 0, 0, 0)
        cached_topic.batch_bytes_max = topic.max_batch_bytes
        cached_topic.retention_ms = topic.retention_ms
        cached_topic.compacted = topic.compacted
        cached_topic.routing_partitions = topic.routing.partition_count or partition_count
        cached_topic.routing_epoch = topic.routing.epoch
        while len(cached_topic.partitions) < partition_count:
            cached_topic.partitions.append(CachedLeader())
        self._topics[topic.name] = cached_topic
        self._topic_names_by_id[topic.topic_id] = topic.name
        for partition in topic.partitions:
            self.note_leader(
                topic.topic_id,
                partition.partition,
                node_id=partition.leader_node_id,
                term=partition.leader_term,
            )


async def _ask_for_nodes(connection: NodeConnection) -> GetMetadataResponse | None:
    try:
        return await connection.unary(
            GetMetadataRequest(), GetMetadataResponse, NODE_TIMEOUT_MS_FIRST
        )
    except ClientError:
        return None


def _more_informative_error(
    new_error: ClientError, previous_error: ClientError | None
) -> ClientError:
    """Choose which of two failed attempts to report.

    Return `new_error`, unless it is only a lost connection and `previous_error` shows a problem with TLS or a token.
    """
    if previous_error is None or type(new_error) is not ConnectionLost:
        return new_error
    if (
        isinstance(previous_error, TlsFailed)
        or previous_error.reason == Reason.AUTHENTICATION_UNAVAILABLE.name
    ):
        return copy_error(
            previous_error, indefinite=previous_error.indefinite or new_error.indefinite
        )
    return new_error


def checked_call_policy(policy: CallPolicy | None) -> CallPolicy:
    """Return `policy`, or the default `CallPolicy` if it is None.

    Raises TypeError if it is of another type.
    """
    if policy is not None and not isinstance(policy, CallPolicy):
        raise TypeError(f"policy is {policy!r}, of type {type(policy).__name__}; give a CallPolicy")
    return policy or CallPolicy()


def parse_bootstrap(bootstrap: str | Sequence[str]) -> tuple[str, ...]:
    """Parse "host:port,host:port" or a sequence of addresses. Raises TypeError or ValueError."""
    expected_format = "host:port,host:port"
    if isinstance(bootstrap, bytes) or not isinstance(bootstrap, Iterable):
        raise TypeError(
            f"bootstrap is {bootstrap!r}, of type {type(bootstrap).__name__}; give {expected_format}"
        )
    parts = (
        bootstrap.split(",")
        if isinstance(bootstrap, str)
        else checked_string_list("bootstrap", bootstrap)
    )
    addresses = tuple(part.strip() for part in parts if part.strip())
    for address in addresses:
        host, colon, port = address.rpartition(":")
        if not (host and colon and port.isdigit() and 1 <= int(port) <= 65_535):
            raise ValueError(f"{redact_urls(address)!r} is not host:port with a port of 1 to 65535")
    if not addresses:
        raise ValueError(f"bootstrap names no node; give it as {expected_format}")
    return addresses
