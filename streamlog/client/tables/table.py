"""`Table`, a read-only mapping that follows a compacted topic.

One reader applies the records as they arrive. A second task *checks* the table, periodically and for
`catch_up`: it waits until the reader has reached the topic's end, and removes the keys whose records
have left the topic without a tombstone that the reader saw. There are three ways for that to happen:

- Retention or a trim moved a partition's start. Each entry knows its offset, so nothing is read.
- The cleaner removed a tombstone before the reader came to it. A tombstone that was unread at one
  check stays for `delete.retention.ms`, so this needs a late check and a gap in the offsets. A second
  reader then reads the topic again, and the keys whose records it does not find are removed.
- An operator erased the key. The leaders report that with their ends, which also causes a rebuild.

The first reader keeps following during such a rebuild. Loading a second copy in its place would
double the memory, and would never finish for a topic that takes longer to read than its tombstones
are kept.

Invariant: the contents reflect every record that was acknowledged before `_caught_up_at_ms`.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Hashable, ItemsView, Iterator, Mapping, Sequence, ValuesView
from contextlib import suppress
from functools import partial
from typing import Any, Final, Self

from streamlog.client.arguments import (
    Milliseconds,
    as_ms,
    check_functions,
    check_range,
    checked_int,
    topic_name,
)
from streamlog.client.connections.cluster_metadata import CallPolicy
from streamlog.client.consume.record_source import Deserializer
from streamlog.client.errors import (
    ClientError,
    ConnectionLost,
    WrongUse,
    client_defect_error,
    closed_error,
    copy_error,
    message_without_grpc_prefix,
)
from streamlog.client.log import LOG
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.security import Security
from streamlog.client.tables.contents import EVERY_KEY, TableContents
from streamlog.client.tables.reader import (
    RETRY_PAUSE_MS,
    TableTopicBounds,
    TopicReader,
    is_temporary,
)
from streamlog.client.tables.watch import TIMEOUT_MS_MAX, TableWatch, unwrap_table_value
from streamlog.client.tasks import Tasks
from streamlog.client.transport import Environment

CHECK_INTERVAL_MS: Final = 5_000
"""The pause between a table's background catch-ups with its topic, while nobody calls `catch_up`."""
TRUSTED_RETENTION_FRACTION: Final = 0.5
"""The fraction of `delete.retention.ms` for which a table assumes that a tombstone is still stored.

The rest is a margin for wrong clocks.
"""


class Table(Mapping[Any, Any]):
    """A read-only mapping with the latest value of each key of a compacted topic.

    The table keeps all keys and values in memory, and follows the topic in the background. A record
    with a null value deletes its key. Reads never wait for the cluster, so they can be slightly
    behind it. Call `catch_up` first if a read must see an earlier write.

    Use the table as an asynchronous context manager. Entering it waits until the topic is loaded,
    and raises the same errors as `catch_up`.

    Args:
        bootstrap: The addresses of one or more nodes, as "host:port,host:port" or as a list. The
            client discovers the other nodes through them.
        topic: The name of the topic.
        key_deserializer: A function that converts a key from bytes to something hashable, such as
            `bytes.decode`. Records whose keys it refuses are ignored.
        value_deserializer: A function that converts a value from bytes. If it refuses a key's
            latest value, reading that key raises RecordUndecodable.
        max_bytes: The limit on the table's size (default 1 GiB), beyond which it fails with
            TableFull. Each key counts as its stored key and value, plus 300 bytes.
        require_compaction: If True (the default), a topic that is not compacted is refused. If
            False, the table has the keys of the records that retention has left.
        client_id: A name for this client in the nodes' logs.
        policy: The timeouts for calls to the cluster. The default is `CallPolicy()`.
        security: The TLS and login settings. By default they are read from environment variables
            such as `STREAMLOG_CA_FILE`.
        environment: A replacement for the network, the clock and the random numbers, for tests and
            simulations. Applications leave it out.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An argument is out of range.

    Example:
        ```python
        from streamlog.client import Table

        async with Table("127.0.0.1:9092", "accounts", key_deserializer=bytes.decode) as accounts:
            print(len(accounts), accounts.get("alice"))
        ```
    """

    __hash__ = object.__hash__  # A client keeps the objects that it has created in a set.

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        topic: str,
        *,
        key_deserializer: Deserializer | None = None,
        value_deserializer: Deserializer | None = None,
        max_bytes: int = 1024**3,
        require_compaction: bool = True,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        environment: Environment | None = None,
    ) -> None:
        self._topic = topic_name(topic)
        check_functions(key_deserializer=key_deserializer, value_deserializer=value_deserializer)
        max_bytes = checked_int("max_bytes", max_bytes, 1, 2**62)
        self._key_deserializer = key_deserializer
        self._contents = TableContents(max_bytes, key_deserializer, value_deserializer)
        self._catch_up_requested = asyncio.Event()
        """An event that is set to make the background task catch up with the topic at once."""
        self._new_reader = partial(
            TopicReader,
            topic,
            on_error=self._catch_up_requested.set,
            bootstrap=bootstrap,
            key_deserializer=key_deserializer,
            value_deserializer=value_deserializer,
            client_id=client_id,
            policy=policy,
            security=security,
            environment=environment,
        )
        self._reader = self._new_reader(self._contents.apply, require_compaction=require_compaction)
        self._rescan_reader: TopicReader | None = None
        """The second reader that most recently read the whole topic again, to find keys that have left it."""
        self._loop_guard = LoopGuard("table")
        self._tasks = Tasks(
            lambda error: self._fail_permanently(client_defect_error("table", error))
        )
        self._started = False
        self._catch_up_ended = asyncio.Event()
        """An event that is set, and replaced, whenever an attempt to catch up with the topic ends."""
        self._begun_catch_up_count = self._last_successful_catch_up_number = 0
        self._caught_up_at_ms = -math.inf
        self._harmless_offset_gap_count = 0
        """The number of the reader's offset gaps that are known to hide no tombstone of a table key."""
        self._tombstone_retention_ms = math.inf
        """The topic's `delete.retention.ms` when the table last caught up successfully."""
        self._start_offsets: dict[int, int] = {}
        self._last_error: ClientError | None = None
        self._fatal_error: ClientError | None = None
        """The error that has permanently ended the table, or None."""

    async def __aenter__(self) -> Self:
        try:
            await self.catch_up()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stop following the topic, end all watches, and disconnect."""
        self._loop_guard.check()
        self._contents.end_watches(None)
        self._fail_permanently(closed_error("table"))
        await self._tasks.close()
        await self._reader.stop()
        if self._rescan_reader is not None:
            await self._rescan_reader.stop()

    # Reading.

    def __getitem__(self, key: Any) -> Any:
        self._check_readable(key)
        return unwrap_table_value(self._contents.entries[key].value)

    def __contains__(self, key: object) -> bool:
        self._check_readable(key)
        return key in self._contents.entries

    def __len__(self) -> int:
        self._check_readable()
        return len(self._contents.entries)

    def __iter__(self) -> Iterator[Any]:
        """Return an iterator over the keys that the table has now."""
        self._check_readable()
        return iter(list(self._contents.entries))

    def __repr__(self) -> str:
        return f"<Table of {self._topic!r} with {len(self._contents.entries)} keys>"

    def copy(self) -> dict[Any, Any]:
        """Return the current keys and values as a dict, which later changes do not affect.

        Raises:
            RecordUndecodable: The deserializer refuses one of the values.
        """
        self._check_readable()
        return {
            key: unwrap_table_value(entry.value)
            for key, entry in self._contents.entries.copy().items()
        }

    def items(self) -> ItemsView[Any, Any]:
        """Return the (key, value) pairs of a `copy`, so the table may change during a loop."""
        return self.copy().items()

    def values(self) -> ValuesView[Any]:
        """Return the values of a `copy`, so the table may change during a loop."""
        return self.copy().values()

    def watch(self, key: Hashable = EVERY_KEY) -> TableWatch:
        """Return an iterator over the changes from now on.

        To miss nothing, call this first and read the current values afterwards.

        Args:
            key: The key to watch, which need not exist. By default all keys are watched.

        Returns:
            A `TableWatch`, which yields a `TableChange` for each change.

        Example:
            ```python
            changes = table.watch("alice")
            print("now", table.get("alice"))
            async for change in changes:
                print("then", change.value)
            ```
        """
        self._loop_guard.check()
        if callable(key):
            raise TypeError(
                f"watch takes a key and no callback, but got {key!r:.100}; iterate over its result"
            )
        self._check_readable(key)
        return self._contents.watch(key)

    def _check_readable(self, key: object = None) -> None:
        if self._key_deserializer is bytes.decode and isinstance(key, bytes):
            raise TypeError(
                f"the keys of this table are text, and {key!r:.100} is bytes; decode it"
            )
        if self._key_deserializer is None and isinstance(key, str):
            raise TypeError(
                f"the keys of this table are bytes, and {key!r:.100} is text; encode it, or open the"
                " table with key_deserializer=bytes.decode"
            )
        self._raise_if_failed()
        if not self._last_successful_catch_up_number:
            raise WrongUse("the table is not loaded; enter it with `async with`, or await catch_up")

    def _raise_if_failed(self) -> None:
        if self._fatal_error is not None:
            raise copy_error(self._fatal_error) from self._fatal_error.__cause__

    # Catching up.

    async def catch_up(self, *, timeout_ms: Milliseconds | None = None) -> None:
        """Wait until the table reflects every record that was acknowledged before this call.

        Args:
            timeout_ms: How long to wait, as milliseconds or a timedelta. By default the call waits
                for as long as the cluster answers.

        Raises:
            TimeoutError: The table has not caught up within `timeout_ms`. It keeps trying.
            ConnectionLost: A partition had no reachable leader for the policy's total timeout. The
                table keeps trying.
            ClientError: A leader has refused readers for that long, for example because it is
                behind with its compaction. The table keeps trying.
            PermissionDenied: The user may not read the topic. The table keeps trying.
            TopicUnknown: The topic does not exist, or was deleted.
            TableFull: The table needs more than `max_bytes`.
            WrongUse: The topic is not compacted, or the `key_deserializer` does not fit its keys.

        Example:
            ```python
            await producer.send("accounts", b"100", key=b"alice")
            await table.catch_up()
            print(table[b"alice"])
            ```
        """
        timeout_ms = as_ms(timeout_ms)
        check_range("timeout_ms", timeout_ms, 0, TIMEOUT_MS_MAX, none=True)
        self._loop_guard.check()
        self._raise_if_failed()
        if not self._started:
            self._started = True
            self._reader.start()
            self._tasks.start(self._catch_up_periodically())
        earlier_catch_up_count = self._begun_catch_up_count
        self._catch_up_requested.set()
        try:
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1_000):
                while self._last_successful_catch_up_number <= earlier_catch_up_count:
                    await self._catch_up_ended.wait()
                    self._raise_if_failed()
                    if self._last_error is not None:
                        raise copy_error(self._last_error)
        except TimeoutError:
            raise TimeoutError(
                f"the table of topic {self._topic} has not caught up within {timeout_ms:g} ms;"
                " it is still loading, cannot reach a leader, or waits for an open transaction"
            ) from None

    @property
    def staleness_ms(self) -> float:
        """An upper bound on how far the table lags behind its topic, in milliseconds.

        The table reflects every record that was acknowledged more than this long ago. The value normally
        stays below about 5,000 ms. It grows while the table cannot reach the cluster or falls behind, and
        is infinite until the table is loaded.
        """
        return self._reader.now_ms() - self._caught_up_at_ms

    @property
    def last_error(self) -> ClientError | None:
        """The error that keeps the table from catching up, or None if none is known."""
        return self._fatal_error or self._last_error

    @property
    def size_bytes(self) -> int:
        """The size that counts towards `max_bytes`."""
        return self._contents.size_bytes

    @property
    def ignored_records(self) -> int:
        """The number of records that had no key, or a key that the deserializer refused."""
        return self._contents.ignored_records

    # Checking.

    async def _catch_up_periodically(self) -> None:
        began_ms = self._reader.now_ms()
        while True:
            self._catch_up_requested.clear()
            self._begun_catch_up_count += 1
            try:
                await self._reconcile_with_topic(max(began_ms, self._caught_up_at_ms))
            except ClientError as error:
                if not is_temporary(error):
                    self._fail_permanently(error)
                    await self._reader.stop()
                    return
                self._last_error = self._with_table_name(error)
                self._wake_catch_up_waiters()
                await asyncio.sleep(RETRY_PAUSE_MS / 1_000)
            else:
                self._last_successful_catch_up_number = self._begun_catch_up_count
                self._last_error = None
                self._wake_catch_up_waiters()
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_INTERVAL_MS / 1_000):
                    await self._catch_up_requested.wait()

    def _with_table_name(self, error: ClientError) -> ClientError:
        """Add the table's topic to the message of a ConnectionLost, which names only a node's address."""
        if not isinstance(error, ConnectionLost):
            return error
        failed_action = "catch up" if self._last_successful_catch_up_number else "be loaded"
        return type(error)(
            f"the table of topic {self._topic} cannot {failed_action}, because the cluster is not available:"
            f" {message_without_grpc_prefix(error)}",
            reason=error.reason,
            code=error.code,
            metadata={"topic": self._topic, **error.metadata},
            retriable=error.retriable,
        )

    async def _reconcile_with_topic(self, known_complete_at_ms: float) -> None:
        """Read the topic to its end, and remove the keys whose records the topic no longer has.

        If keys were erased, or compaction may have removed a tombstone that the table has not read, the
        whole topic is read again. `known_complete_at_ms` is the latest time at which no such tombstone was missing.
        """
        reader = self._reader
        contents = self._contents
        bounds = await self._read_to_end_without_gaps()
        gap_count = reader.gap_count
        new_erasure_numbers = {
            partition: erasure_number
            for partition, erasure_number in bounds.erasures.items()
            if erasure_number > reader.erasures[partition]
        }
        while new_erasure_numbers or (
            gap_count > self._harmless_offset_gap_count
            and reader.now_ms() - known_complete_at_ms >= self._safe_tombstone_retention_ms()
        ):
            known_complete_at_ms = bounds.lookup_started_ms
            earlier_gap_count = gap_count
            await self._rescan_and_mark_entries()
            # A record may also be missing because a newer one, still unread, has replaced it.
            bounds = await self._read_to_end_without_gaps()
            gap_count = reader.gap_count
            removed_count = await contents.remove(
                lambda entry: entry.generation < contents.generation
            )
            # A new leader may still have the erased records. A later check then rebuilds again.
            reader.erasures |= {
                partition: erasure_number
                for partition, erasure_number in new_erasure_numbers.items()
                if erasure_number <= bounds.erasures[partition]
            }
            self._harmless_offset_gap_count = earlier_gap_count
            new_erasure_numbers = {}
            LOG.info("table_rebuilt", extra={"topic": self._topic, "removed_keys": removed_count})
        if not self._last_successful_catch_up_number:
            contents.check_key_deserializer(self._topic)
        start_offsets = bounds.starts
        if any(
            start > self._start_offsets.get(partition, 0)
            for partition, start in start_offsets.items()
        ):
            await contents.remove(
                lambda entry: entry.offset < start_offsets.get(entry.partition, 0)
            )
        contents.forget_tombstones(bounds.ends)
        self._caught_up_at_ms = bounds.lookup_started_ms
        self._harmless_offset_gap_count = gap_count
        self._start_offsets = start_offsets
        self._tombstone_retention_ms = reader.tombstone_retention_ms

    def _safe_tombstone_retention_ms(self) -> float:
        return (
            min(self._tombstone_retention_ms, self._reader.tombstone_retention_ms)
            * TRUSTED_RETENTION_FRACTION
        )

    async def _read_to_end_without_gaps(self) -> TableTopicBounds:
        """Read to the topic's end, and repeat until one pass has skipped no offsets.

        Compaction may have removed a skipped record because a newer one with its key lies beyond that
        end. Without another pass, the table would have neither of the two records.
        """
        while True:
            earlier_gap_count = self._reader.gap_count
            bounds = await self._reader.read_to_end()
            if self._reader.gap_count == earlier_gap_count:
                return bounds

    async def _rescan_and_mark_entries(self) -> None:
        """Read the whole topic again, and mark the table's entries whose records it still has."""
        self._contents.generation += 1
        reader = self._new_reader(self._contents.mark_still_stored, topic_id=self._reader.topic_id)
        self._rescan_reader = reader
        reader.start()
        try:
            await reader.read_to_end()
        finally:
            await reader.stop()

    def _fail_permanently(self, failure: ClientError) -> None:
        self._fatal_error = self._fatal_error or failure
        self._contents.end_watches(failure)
        self._wake_catch_up_waiters()

    def _wake_catch_up_waiters(self) -> None:
        self._catch_up_ended.set()
        self._catch_up_ended = asyncio.Event()
