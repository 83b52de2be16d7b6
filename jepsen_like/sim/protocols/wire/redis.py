"""This module is a client of Redis in RESP2, with lists, streams, consumer groups and pub/sub."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple, NoReturn

from jepsen_like.sim.messaging.evidence import LOG
from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.wire.client import GivenUp, LiveClient, Transacting
from streamlog.protocols.redis.resp import encode


class Reply(NamedTuple):
    """A reply. Strings are bytes, and errors are text."""

    value: Any


class RedisClient(LiveClient[Reply], Transacting):
    """An error counts as temporary if its code is ERR, because Redis has no better code for that."""

    protocol, listener, service = "Redis", "redis", "Redis"
    addresses = (seen.WORK, seen.LIST, seen.ORDERS, seen.STREAM, seen.STREAM, seen.NEWS)

    async def open(self) -> None:
        await self.call("AUTH", self.load.secret)

    async def call(self, *words: object) -> Any:
        """Send a command, and return its reply."""
        await self._write(_command(*words))
        return await self._reply()

    async def send(self, messages: Sequence[seen.Message]) -> None:
        await self._write(*map(_adding, messages))
        for each in messages:
            if isinstance(reply := await self._reply(), bytes):
                each.entry_id = reply.decode()
            self.confirmed(each)

    async def pop(self) -> None:
        """Pop one or two elements of LIST, or wait for one."""
        if self.load.by_chance(0.5):
            bodies = await self._take_from(seen.LIST, 2, "LPOP", seen.LIST, 2)
        else:
            bodies = (await self._take_from(seen.LIST, 1, "BLPOP", seen.LIST, 1))[1:]
        for body in bodies:
            self.arrived(seen.LIST, body, "", None).outcome = "acknowledged"

    async def _take_from(self, source: str, count: int, *words: object) -> Any:
        try:
            return await self.call(*words) or []
        except BaseException:
            self.evidence.unanswered[source] += count
            raise

    async def listen(self) -> NoReturn:
        subscription = self._subscription()
        await self.call(*self.rng.choice([("SUBSCRIBE", seen.NEWS), ("PSUBSCRIBE", "new*")]))
        subscription.confirmed = self.note("has subscribed")
        while True:
            self._heard(subscription, (await self._reply())[-1])

    # Streams.

    async def read_stream(self) -> None:
        """Record all entries of STREAM."""
        self.evidence.entries = self._entries(await self.call("XRANGE", seen.STREAM, "-", "+"))

    async def read_new(self, group: str, consumer: str) -> list[seen.Delivery]:
        """Take entries that the group has not delivered yet, or wait a while for some."""
        began, count = self.note(f"reads {group} as {consumer}"), self.rng.randint(1, 4)
        words = "GROUP", group, consumer, "COUNT", count, "BLOCK", 500, "STREAMS", seen.STREAM, ">"
        reply = await self._take_from(group, count, "XREADGROUP", *words)
        return self._got(group, consumer, began, reply and reply[0][1], is_new=True)

    async def read_history(self, group: str, consumer: str) -> list[seen.Delivery]:
        """Get the consumer's pending entries again."""
        began = self.note(f"reads the history of {consumer} in {group}")
        reply = await self.call("XREADGROUP", "GROUP", group, consumer, "STREAMS", seen.STREAM, 0)
        return self._got(group, consumer, began, reply[0][1], is_new=False)

    async def claim(self, group: str, consumer: str) -> list[seen.Delivery]:
        """Take over the entries that have been pending for a while."""
        claim = seen.Claim(group, consumer, self.note(f"claims from {group} as {consumer}"))
        self.evidence.claims.append(claim)
        # A wrong clock could keep an entry from looking idle until long after the run.
        idle_ms = 300 if self.load.by_chance(0.7) else 0
        reply = await self.call("XAUTOCLAIM", seen.STREAM, group, consumer, idle_ms, 0)
        claim.answered = self.evidence.now()
        self.load.counts["entry claimed"] += len(reply[1])
        return self._got(group, consumer, claim.began, reply[1], is_new=False)

    async def list_pending(self, group: str) -> dict[str, str]:
        """Record and return the consumer of each pending entry."""
        began = self.evidence.now()
        reply = await self.call("XPENDING", seen.STREAM, group, "-", "+", 10_000)
        holders = {each[0].decode(): each[1].decode() for each in reply}
        answered = self.note(f"finds {holders} pending in {group}, asked at #{began}")
        self.evidence.pending.append(seen.PendingList(group, began, answered, holders))
        self.load.counts["pending entry listed"] += len(holders)
        return holders

    async def settle(self, delivery: seen.Delivery) -> None:
        """Acknowledge an entry."""
        await self.call("XACK", seen.STREAM, delivery.source, delivery.tag)
        self.committed(delivery)

    def _got(
        self, group: str, consumer: str, began: int, entries: list[Any], *, is_new: bool
    ) -> list[seen.Delivery]:
        is_first = is_new and not self.evidence.unanswered[group]  # Those reads give entries back.
        got = []
        for entry_id, message in self._entries(entries):
            moment = self.note(f"gets {message} as {entry_id} from {group}")
            about = began, moment, not is_new, is_first, entry_id
            got.append(seen.Delivery(group, message, consumer, *about))
        self.evidence.deliveries += got
        self.load.counts["entry read" if is_new else "entry read again"] += len(got)
        return got

    def _entries(self, reply: list[Any]) -> list[tuple[str, int]]:
        values = [(entry_id, fields[fields.index(b"value") + 1]) for entry_id, fields in reply]
        return [(each.decode(), self.numbers_in(value, seen.STREAM)[0]) for each, value in values]

    # Transactions.

    async def prepare(self, delivery: seen.Delivery, results: Sequence[seen.Message]) -> None:
        acknowledgement = _command("XACK", seen.STREAM, delivery.source, delivery.tag)
        await self._write(
            *(commands := [_command("MULTI"), *map(_adding, results), acknowledgement])
        )
        for _ in commands:
            await self._reply()

    async def commit(self, transaction: seen.Transaction) -> None:
        await self._write(_command("EXEC"))
        replies = (await self._read()).value
        if not isinstance(replies, list) or all(isinstance(each, str) for each in replies):
            transaction.answer = "refused"
            raise GivenUp(replies)
        transaction.found_pending = [self._checked(each) for each in replies][-1] == 1
        transaction.answer = "committed"

    async def roll_back(self) -> None:
        await self.call("DISCARD")

    # Replies.

    async def _reply(self) -> Any:
        return self._checked((await self._read()).value)

    def _checked(self, value: Any) -> Any:
        if isinstance(value, str):
            self.refused(value, is_temporary=value.startswith("ERR "))
        return value

    def _take(self, buffer: bytearray) -> Reply | None:
        with suppress(ValueError):
            value, end = _parse(bytes(buffer), 0)
            del buffer[:end]
            return Reply(value)
        return None


def _command(*words: object) -> bytes:
    return encode([each if isinstance(each, bytes) else str(each) for each in words], 2)


def _adding(message: seen.Message) -> bytes:
    if message.address in (seen.STREAM, LOG):
        return _command("XADD", message.address, "*", "value", message.body)
    name = "PUBLISH" if message.address == seen.NEWS else "RPUSH"
    return _command(name, message.address, message.body)


def _parse(data: bytes, at: int) -> tuple[Any, int]:
    """Return a reply and its end. Raises ValueError if it is incomplete."""
    end = data.index(b"\r\n", at)
    kind, line, at = data[at : at + 1], data[at + 1 : end], end + 2
    if kind in b"+-":
        return line if kind == b"+" else line.decode(), at
    if kind == b":":
        return int(line), at
    if (size := int(line)) < 0:
        return None, at
    if kind == b"$":
        return data[at : at + size], data.index(b"\r\n", at + size) + 2
    items = []
    for _ in range(size):
        item, at = _parse(data, at)
        items.append(item)
    return items, at
