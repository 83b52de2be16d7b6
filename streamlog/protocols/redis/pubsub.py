"""Serves pub/sub. A channel of Redis is a routing key of `amq.topic`.

Invariants:
- A subscription is confirmed only when every node knows it.
- Its messages come after that confirmation, and before the confirmation of its end.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import Final, TypeVar

from streamlog.messaging.session import EXACT, GLOB, LiveSubscription, Message
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.globs import glob_matcher
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.protocols.messaging.live import LiveDeliveries, OnlyPublishing
from streamlog.protocols.redis.commands import Client, Command, Later, text, wrong_arity
from streamlog.protocols.redis.resp import NO_REPLY, RedisError, Reply, encode

NAMES_PER_TURN: Final = 200
_PREFIXES: Final = {EXACT: "", GLOB: "p"}

ItemT = TypeVar("ItemT")


class Subscriptions:
    """A connection's subscriptions, by their kind and then by their channel or pattern."""

    def __init__(self, client: Client) -> None:
        self.deliveries = LiveDeliveries(client.session, client.pull, partial(_deliver, client))
        self.live = self.deliveries.subscriber
        self.named: dict[str, dict[bytes, LiveSubscription]] = {EXACT: {}, GLOB: {}}


def _deliver(client: Client, subscription: LiveSubscription, message: Message) -> bool:
    if not isinstance(subscription.tag, bytes):  # Its command failed at a later channel.
        return True
    if (rest := message.encoded.get("redis")) is None:
        rest = encode(message.envelope.routing_key, 2) + encode(message.body, 2)
        message.encoded["redis"] = rest
    return client.output.add_shared(_as_push(client, subscription.tag), rest)


def _as_push(client: Client, array: bytes) -> bytes:
    return b">" + array[1:] if client.version == 3 else array


def _confirm(client: Client, what: str, name: bytes | None) -> None:
    client.output.add(_as_push(client, encode([what, name, client.subscriptions], client.version)))


async def _subscribe(kind: str, client: Client, names: list[bytes]) -> Reply:
    state, added = client.state(Subscriptions), dict[bytes, LiveSubscription]()
    with state.deliveries.paused():
        try:
            async for name in _in_turns(names):
                if name not in added and name not in state.named[kind]:
                    added[name] = state.live.subscribe(kind, _channel(name))
        except (RedisError, StreamlogError):
            async for each in _in_turns(added.values()):
                state.live.unsubscribe(each)
            raise
        await state.live.until_settled()
        async for name in _in_turns(names):
            if (new := added.pop(name, None)) is not None:
                new.tag, state.named[kind][name] = _start_of_messages(kind, name), new
                client.subscriptions += 1
            _confirm(client, f"{_PREFIXES[kind]}subscribe", name)
    return NO_REPLY


def _start_of_messages(kind: str, name: bytes) -> bytes:
    if kind == EXACT:
        return b"*3\r\n$7\r\nmessage\r\n"
    return b"*4\r\n$8\r\npmessage\r\n" + encode(name, 2)


async def _unsubscribe(kind: str, client: Client, names: list[bytes]) -> Reply:
    state, what = client.state(Subscriptions), f"{_PREFIXES[kind]}unsubscribe"
    named = state.named[kind]
    if not (names := names or list(named)):
        _confirm(client, what, None)
    async for name in _in_turns(names):
        if name in named:
            state.live.unsubscribe(named[name])
    await state.live.until_settled()
    await state.deliveries.until_sent()
    async for name in _in_turns(names):
        if named.pop(name, None) is not None:
            client.subscriptions -= 1
        _confirm(client, what, name)
    return NO_REPLY


class _Publishing:
    """Handles the PUBLISH commands of one connection."""

    def __init__(self, client: Client) -> None:
        refusals: dict[int, StreamlogError] = {}
        listener = OnlyPublishing(lambda numbers, why: refusals.update(dict.fromkeys(numbers, why)))
        self._refusals, self._live = refusals, client.state(Subscriptions).live
        self._publisher = client.session.channel(listener).publisher
        self._name: bytes | None = None
        self._envelope = Envelope()
        """The envelope of the previous message. Reusing it saves routing it again."""

    def publish(self, name: bytes, body: bytes) -> Later:
        if name != self._name:
            self._name, self._envelope = name, Envelope(TOPIC_EXCHANGE, _channel(name), {"qos": 0})
        self._publisher.publish(self._envelope, body)
        receivers = self._live.receivers(self._envelope.routing_key)
        return Later(partial(self._reply, self._publisher.published, receivers))

    async def _reply(self, number: int, receivers: int) -> Reply:
        await self._publisher.until_stored()
        refusal = self._refusals.pop(number, None)
        return receivers if refusal is None else RedisError.of(refusal)


async def _publish(client: Client, arguments: list[bytes]) -> Later:
    return client.state(_Publishing).publish(*arguments)


async def _channels(client: Client, arguments: list[bytes]) -> Reply:
    if len(arguments) > 1:
        raise wrong_arity("pubsub|channels")
    matches = glob_matcher(_channel(arguments[0]) if arguments else "*")
    counts = await client.state(Subscriptions).live.counts(EXACT)
    return [name async for name in _in_turns(counts) if matches(name)]


async def _numsub(client: Client, names: list[bytes]) -> Reply:
    counts, reply = await client.state(Subscriptions).live.counts(EXACT), list[bytes | int]()
    async for name in _in_turns(names):
        reply += name, counts.get(_channel(name), 0)
    return reply


async def _numpat(client: Client, _: list[bytes]) -> Reply:
    return len(await client.state(Subscriptions).live.counts(GLOB))


def _channel(word: bytes) -> str:
    check_name("channel", name := text(word, "channel"))
    return name


async def _in_turns(items: Iterable[ItemT]) -> AsyncIterator[ItemT]:
    for number, item in enumerate(items, 1):
        if not number % NAMES_PER_TURN:
            await asyncio.sleep(0)
        yield item


COMMANDS: Final = {
    "publish": Command(_publish, 3, pipeline="publish", flags="pubsub"),
    "subscribe": Command(partial(_subscribe, EXACT), -2, flags="pubsub no_multi"),
    "psubscribe": Command(partial(_subscribe, GLOB), -2, flags="pubsub no_multi"),
    "unsubscribe": Command(partial(_unsubscribe, EXACT), -1, flags="pubsub no_multi"),
    "punsubscribe": Command(partial(_unsubscribe, GLOB), -1, flags="pubsub no_multi"),
    "pubsub|channels": Command(_channels, -2, flags="pubsub"),
    "pubsub|numsub": Command(_numsub, -2, flags="pubsub"),
    "pubsub|numpat": Command(_numpat, 2, flags="pubsub"),
}
