"""Keeps the retained message of each routing key, and finds those that match a pattern."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sortedcontainers import SortedDict

from streamlog.messaging.hub.rows import HubRetainedMessage, HubRows, HubWork
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import SharedLimit

RETAINED_BYTES_MAX: Final = 64 << 20
PAGE_BYTES: Final = 256 << 10


class RetainedMessages:
    """Keeps the MQTT retained message of each routing key, in all virtual hosts.

    The sorted index stores the key `a.b` as `.a.b.`. All keys below `a` then lie between `.a.` and
    `.a/`, because the slash is the character after the dot.
    """

    def __init__(self, rows: HubRows) -> None:
        self._rows = rows
        self.memory = SharedLimit(RETAINED_BYTES_MAX)
        self.by_vhost: dict[str, SortedDict[str, HubRetainedMessage]] = {}

    def get(self, vhost: str, key: str) -> HubRetainedMessage | None:
        """Return the retained message of a routing key."""
        return index.get(f".{key}.") if (index := self.by_vhost.get(vhost)) else None

    def put(self, new: HubRetainedMessage) -> None:
        """Set the retained message of a routing key.

        If the message does not fit into memory, raise HUB_FULL and keep the former one.
        """
        old_message = self.get(new.vhost, new.key)
        growth_bytes = new.message.size_bytes - (
            old_message.message.size_bytes if old_message else 0
        )
        if growth_bytes > 0 and not self.memory.may_take(new.user, growth_bytes):
            error_message = (
                f"the retained messages have reached their limit of {self.memory.limit:,} bytes"
            )
            raise StreamlogError(
                Reason.HUB_FULL, error_message + self.memory.describe_user_share(new.user)
            )
        if old_message:
            self.delete(old_message)
        self._rows.save(new)
        self.register_row(new)

    def register_row(self, retained_message: HubRetainedMessage) -> None:
        """Add a saved retained message to the index, and charge its memory."""
        if retained_message.vhost not in self.by_vhost:
            self.by_vhost[retained_message.vhost] = SortedDict()
        self.by_vhost[retained_message.vhost][f".{retained_message.key}."] = retained_message
        self.memory.take(retained_message.user, retained_message.message.size_bytes)
        self._rows.set_timer(retained_message, retained_message.message.expires_at_ms)

    def delete(self, row: HubRetainedMessage) -> None:
        """Delete a retained message."""
        del self.by_vhost[row.vhost][f".{row.key}."]
        if not self.by_vhost[row.vhost]:
            del self.by_vhost[row.vhost]
        self.memory.release(row.user, row.message.size_bytes)
        self._rows.delete(row)

    def matching(
        self, vhost: str, pattern: str, after_key: str = ""
    ) -> Iterator[HubRetainedMessage | None]:
        """Yield the retained messages that match a pattern, starting behind `after_key`.

        None is yielded for each step without a match, so that the caller can let the event loop run.
        Only the last word of the pattern may be `#`. An index key has the form `.a.b.`.
        """
        if index := self.by_vhost.get(vhost):
            yield from _match_below(index, ".", pattern.split("."), after_key)

    def read_page(self, request: pb.ReadRetainedRequest) -> HubWork[pb.RetainedPage]:
        """Return the next page of retained messages for a new subscription at another hub."""
        page = pb.RetainedPage(position=self._rows.position)
        remaining_bytes = PAGE_BYTES
        for retained_row in self.matching(request.vhost, request.pattern, request.after):
            yield
            if retained_row is None:
                continue
            if remaining_bytes <= 0:
                page.after = f".{page.rows[-1].key}."
                break
            message = retained_row.message
            remaining_bytes = remaining_bytes - retained_row.message.size_bytes
            page.messages.add(record=message.record, expires_at_ms=message.expires_at_ms)
            page.rows.add(key=retained_row.key, qos=retained_row.qos, message=message.number)
        return page


def _match_below(
    index: SortedDict[str, HubRetainedMessage],
    prefix: str,
    pattern_words: list[str],
    after_key: str,
) -> Iterator[HubRetainedMessage | None]:
    """Yield the retained messages whose index keys are `prefix` followed by a match of `pattern_words`."""
    end_key = prefix[:-1] + "/"
    if not pattern_words:
        yield index.get(prefix) if prefix > after_key else None
    elif pattern_words[0] == "#":
        yield from map(
            index.get, index.irange(max(prefix, after_key + "\0"), end_key, (True, False))
        )
    elif pattern_words[0] != "*":
        yield from _match_below(index, f"{prefix}{pattern_words[0]}.", pattern_words[1:], after_key)
    else:
        start_key = max(prefix, after_key)
        while key := next(index.irange(start_key, end_key, (False, False)), None):
            level_prefix = key[: key.index(".", len(prefix))]
            yield from _match_below(index, level_prefix + ".", pattern_words[1:], after_key)
            yield None
            start_key = level_prefix + "/"
