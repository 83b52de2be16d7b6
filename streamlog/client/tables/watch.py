"""`TableWatch`, which holds a table's changes until the application takes them.

The table never runs the application's code for a change, so a watcher cannot delay or break it.

Invariant: applying a watch's changes in order to the table as it was when the watch began gives the
table as it is now.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple, Self
from weakref import WeakSet

from streamlog.client.arguments import Milliseconds, as_ms, check_range
from streamlog.client.errors import ClientError, copy_error

UNMERGED_CHANGES_MAX: Final = 1_000
"""Beyond this many waiting changes, a watch keeps only one change for each key."""
TIMEOUT_MS_MAX: Final = 2**53

ABSENT: Final = object()
"""A sentinel that stands in for the value of a key that the table does not have."""


class UndecodableTableValue(NamedTuple):
    """A placeholder in a table for a value that the deserializer failed on.

    Reading the key calls the deserializer again, so that the application gets its error.
    """

    decode: Callable[[], Any]


class TableChange(NamedTuple):
    """A key of a table was set or deleted.

    Attributes:
        key: The key.
        value: The new value, or None if the key was deleted.
        previous: The value before the change, or None if there was none or it was undecodable.
        deleted: Whether the key was deleted.
    """

    key: Any
    value: Any
    previous: Any
    deleted: bool


class TableWatch:
    """An iterator over the changes of a table, from the moment when `Table.watch` returned it.

    The iteration ends when the watch or its table is closed. If more than 1,000 changes wait, the
    further changes of each key are merged into one, so a slow watcher still ends up with the latest
    values. A watch that the application drops closes itself.

    Example:
        ```python
        async for change in table.watch():
            print(change.key, "was deleted" if change.deleted else change.value)
        ```
    """

    def __init__(self, watches: WeakSet[TableWatch]) -> None:
        self._watches = watches
        """The watches of the same key. The table keeps this set only while a watch refers to it."""
        self._waiting: deque[tuple[Any, Any, Any]] = deque()
        self._merged_changes: OrderedDict[Any, tuple[Any, Any]] = OrderedDict()
        """The previous and the latest value of each key that changed after those in `_waiting`."""
        self._change_arrived = asyncio.Event()
        self._error: ClientError | None = None
        self._ended = False
        watches.add(self)

    async def get(self, *, timeout_ms: Milliseconds | None = None) -> TableChange | None:
        """Return the next change, waiting for one if necessary.

        Args:
            timeout_ms: How long to wait, as milliseconds or a timedelta. The default is forever.

        Returns:
            The change, or None if none arrived in time or the watch is closed.

        Raises:
            RecordUndecodable: The deserializer refused the new value. The next call continues with
                the next change.
            ClientError: The table has failed, for example because its topic was deleted.
        """
        timeout_ms = as_ms(timeout_ms)
        check_range("timeout_ms", timeout_ms, 0, TIMEOUT_MS_MAX, none=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1_000):
                while not (self._waiting or self._merged_changes or self._ended):
                    self._change_arrived.clear()
                    await self._change_arrived.wait()
        if self._waiting:
            return _to_table_change(*self._waiting.popleft())
        if self._merged_changes:
            key, previous_and_latest = self._merged_changes.popitem(last=False)
            return _to_table_change(key, *previous_and_latest)
        if self._error is not None:
            raise copy_error(self._error) from self._error.__cause__
        return None

    def close(self) -> None:
        """End the iteration, and drop the changes that were not taken."""
        self._waiting.clear()
        self._merged_changes.clear()
        self._end(None)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> TableChange:
        change = await self.get()
        if change is None:
            raise StopAsyncIteration
        return change

    def _add_change(self, key: Any, previous: Any, value: Any) -> None:
        if not self._merged_changes and len(self._waiting) < UNMERGED_CHANGES_MAX:
            self._waiting.append((key, previous, value))
        else:
            previous = self._merged_changes.get(key, (previous,))[0]
            if previous is ABSENT and value is ABSENT:
                del self._merged_changes[
                    key
                ]  # Otherwise short-lived keys would pile up without a bound.
            else:
                self._merged_changes[key] = previous, value
        self._change_arrived.set()

    def _end(self, error: ClientError | None) -> None:
        """Stop collecting changes. `get` returns those already collected, and then raises any `error`."""
        self._watches.discard(self)
        self._error = error
        self._ended = True
        self._change_arrived.set()


def _to_table_change(key: Any, previous: Any, value: Any) -> TableChange:
    if previous is ABSENT or type(previous) is UndecodableTableValue:
        previous = None
    if value is ABSENT:
        return TableChange(key, None, previous, deleted=True)
    return TableChange(key, unwrap_table_value(value), previous, deleted=False)


def unwrap_table_value(value: Any) -> Any:
    """Return a table entry's value. If its deserializer had failed, retry it.

    Raises RecordUndecodable if the deserializer fails again.
    """
    return value.decode() if type(value) is UndecodableTableValue else value
