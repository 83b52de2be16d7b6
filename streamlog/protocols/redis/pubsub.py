"""Serves pub/sub. A channel of Redis is a routing key of `amq.topic`.

Invariants:
- A subscription is confirmed only when every node knows it.
- Its messages come after that confirmation, and before the confirmation of its end.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from streamlog.messaging.session import EXACT, GLOB, DecodedMessage, LiveSubscription
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.globs import compile_glob
from streamlog.model.messaging.names import TOPIC_EXCHANGE, check_name
from streamlog.protocols.messaging.listeners import PublishOnlyListener
from streamlog.protocols.messaging.live import LiveMessageSender
from streamlog.protocols.redis.commands import (
    DeferredReply,
    RedisCommand,
    RedisCommandContext,
    decode_utf8,
    wrong_arity_error,
)
from streamlog.protocols.redis.resp import NO_REPLY, RedisError, Reply, encode
from streamlog.serving.pauses import iterate_with_pauses

_COMMAND_PREFIX_BY_MATCH_TYPE: Final = {EXACT: "", GLOB: "p"}


class RedisSubscriptions:
    """One connection's SUBSCRIBE channels and PSUBSCRIBE patterns, and the sender of their messages."""

    def __init__(self, client: RedisCommandContext) -> None:
        self.deliveries = LiveMessageSender(
            client.session, client.call_when_writable, partial(_send_to_subscriber, client)
        )
        self.subscriber = self.deliveries.subscriber
        self.subscriptions_by_kind_and_name: dict[str, dict[bytes, LiveSubscription]] = {
            EXACT: {},
            GLOB: {},
        }


def _send_to_subscriber(
    client: RedisCommandContext, subscription: LiveSubscription, message: DecodedMessage
) -> bool:
    if not isinstance(subscription.tag, bytes):  # Its command failed at a later channel.
        return True
    if (shared_body := message.encoded.get("redis")) is None:
        shared_body = encode(message.envelope.routing_key, 2) + encode(message.body, 2)
        message.encoded["redis"] = shared_body
    return client.output.add_shared_body(
        _to_push_type_if_resp3(client, subscription.tag), shared_body
    )


def _to_push_type_if_resp3(client: RedisCommandContext, encoded_array: bytes) -> bytes:
    return b">" + encoded_array[1:] if client.resp_version == 3 else encoded_array


def _send_subscription_confirmation(
    client: RedisCommandContext, command_name: str, channel_or_pattern: bytes | None
) -> None:
    client.output.add(
        _to_push_type_if_resp3(
            client,
            encode(
                [command_name, channel_or_pattern, client.subscription_count], client.resp_version
            ),
        )
    )


async def _handle_subscribe(
    match_type: str, client: RedisCommandContext, names: list[bytes]
) -> Reply:
    subscriptions = client.get_or_create_state(RedisSubscriptions)
    new_subscriptions = dict[bytes, LiveSubscription]()
    with subscriptions.deliveries.paused():
        try:
            async for name in iterate_with_pauses(names):
                if (
                    name not in new_subscriptions
                    and name not in subscriptions.subscriptions_by_kind_and_name[match_type]
                ):
                    new_subscriptions[name] = subscriptions.subscriber.subscribe(
                        match_type, _parse_channel_name(name)
                    )
        except (RedisError, StreamlogError):
            async for subscription in iterate_with_pauses(new_subscriptions.values()):
                subscriptions.subscriber.unsubscribe(subscription)
            raise
        await subscriptions.subscriber.wait_until_announced()
        async for name in iterate_with_pauses(names):
            if (new_subscription := new_subscriptions.pop(name, None)) is not None:
                new_subscription.tag = _message_prefix(match_type, name)
                subscriptions.subscriptions_by_kind_and_name[match_type][name] = new_subscription
                client.subscription_count += 1
            _send_subscription_confirmation(
                client, f"{_COMMAND_PREFIX_BY_MATCH_TYPE[match_type]}subscribe", name
            )
    return NO_REPLY


def _message_prefix(match_type: str, channel_or_pattern: bytes) -> bytes:
    if match_type == EXACT:
        return b"*3\r\n$7\r\nmessage\r\n"
    return b"*4\r\n$8\r\npmessage\r\n" + encode(channel_or_pattern, 2)


async def _handle_unsubscribe(
    match_type: str, client: RedisCommandContext, names: list[bytes]
) -> Reply:
    subscriptions = client.get_or_create_state(RedisSubscriptions)
    command_name = f"{_COMMAND_PREFIX_BY_MATCH_TYPE[match_type]}unsubscribe"
    subscriptions_by_name = subscriptions.subscriptions_by_kind_and_name[match_type]
    if not (names := names or list(subscriptions_by_name)):
        _send_subscription_confirmation(client, command_name, None)
    async for name in iterate_with_pauses(names):
        if name in subscriptions_by_name:
            subscriptions.subscriber.unsubscribe(subscriptions_by_name[name])
    await subscriptions.subscriber.wait_until_announced()
    await subscriptions.deliveries.wait_until_sent()
    async for name in iterate_with_pauses(names):
        if subscriptions_by_name.pop(name, None) is not None:
            client.subscription_count -= 1
        _send_subscription_confirmation(client, command_name, name)
    return NO_REPLY


class _RedisPublisher:
    """Handles the PUBLISH commands of one connection."""

    def __init__(self, client: RedisCommandContext) -> None:
        error_by_message_number: dict[int, StreamlogError] = {}
        listener = PublishOnlyListener(
            lambda message_numbers, error: error_by_message_number.update(
                dict.fromkeys(message_numbers, error)
            )
        )
        self._error_by_message_number = error_by_message_number
        self._subscriber = client.get_or_create_state(RedisSubscriptions).subscriber
        self._publisher = client.session.open_channel(listener).publisher
        self._previous_channel: bytes | None = None
        self._previous_envelope = Envelope()
        """The routing key and properties of the last published message, cached to avoid routing them again.
        """

    def publish(self, name: bytes, body: bytes) -> DeferredReply:
        if name != self._previous_channel:
            self._previous_channel, self._previous_envelope = (
                name,
                Envelope(TOPIC_EXCHANGE, _parse_channel_name(name), {"qos": 0}),
            )
        self._publisher.publish(self._previous_envelope, body)
        receiver_count = self._subscriber.count_receivers(self._previous_envelope.routing_key)
        return DeferredReply(
            partial(self._reply_when_stored, self._publisher.published_count, receiver_count)
        )

    async def _reply_when_stored(self, message_number: int, receiver_count: int) -> Reply:
        await self._publisher.wait_until_stored()
        refusal = self._error_by_message_number.pop(message_number, None)
        return receiver_count if refusal is None else RedisError.from_error(refusal)


async def _handle_publish(client: RedisCommandContext, arguments: list[bytes]) -> DeferredReply:
    return client.get_or_create_state(_RedisPublisher).publish(*arguments)


async def _handle_pubsub_channels(client: RedisCommandContext, arguments: list[bytes]) -> Reply:
    if len(arguments) > 1:
        raise wrong_arity_error("pubsub|channels")
    matches = compile_glob(_parse_channel_name(arguments[0]) if arguments else "*")
    subscription_counts = await client.get_or_create_state(
        RedisSubscriptions
    ).subscriber.subscription_counts(EXACT)
    return [name async for name in iterate_with_pauses(subscription_counts) if matches(name)]


async def _handle_pubsub_numsub(client: RedisCommandContext, names: list[bytes]) -> Reply:
    subscription_counts = await client.get_or_create_state(
        RedisSubscriptions
    ).subscriber.subscription_counts(EXACT)
    reply = list[bytes | int]()
    async for name in iterate_with_pauses(names):
        reply += name, subscription_counts.get(_parse_channel_name(name), 0)
    return reply


async def _handle_pubsub_numpat(client: RedisCommandContext, _: list[bytes]) -> Reply:
    return len(
        await client.get_or_create_state(RedisSubscriptions).subscriber.subscription_counts(GLOB)
    )


def _parse_channel_name(word: bytes) -> str:
    check_name("channel", name := decode_utf8(word, "channel"))
    return name


COMMANDS: Final = {
    "publish": RedisCommand(_handle_publish, 3, pipeline_group="publish", flags="pubsub"),
    "subscribe": RedisCommand(partial(_handle_subscribe, EXACT), -2, flags="pubsub no_multi"),
    "psubscribe": RedisCommand(partial(_handle_subscribe, GLOB), -2, flags="pubsub no_multi"),
    "unsubscribe": RedisCommand(partial(_handle_unsubscribe, EXACT), -1, flags="pubsub no_multi"),
    "punsubscribe": RedisCommand(partial(_handle_unsubscribe, GLOB), -1, flags="pubsub no_multi"),
    "pubsub|channels": RedisCommand(_handle_pubsub_channels, -2, flags="pubsub"),
    "pubsub|numsub": RedisCommand(_handle_pubsub_numsub, -2, flags="pubsub"),
    "pubsub|numpat": RedisCommand(_handle_pubsub_numpat, 2, flags="pubsub"),
}
