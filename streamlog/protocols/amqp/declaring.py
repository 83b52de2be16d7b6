"""Translates the AMQP methods `exchange.*` and `queue.*` into calls of the messaging session."""

from __future__ import annotations

from typing import Any

from streamlog.messaging.session import MessagingSession
from streamlog.model.messaging.entries import EXCHANGE, QUEUE
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode


class ChannelDeclarer:
    """Handles one channel's `exchange.*` and `queue.*` methods, and remembers its last declared queue."""

    def __init__(self, session: MessagingSession) -> None:
        self._session = session
        self._last_declared_queue = ""

    def resolve_queue_name(self, name: str) -> str:
        """Return the queue that a name stands for. An empty name means the last declared queue."""
        if not (name or self._last_declared_queue):
            raise AmqpError(AmqpReplyCode.NOT_FOUND, "no previously declared queue")
        return name or self._last_declared_queue

    async def handle_method(self, method: str, fields: dict[str, Any]) -> tuple[object, ...]:
        """Run an `exchange.*` or `queue.*` method, and return the arguments of its `-ok` response."""
        for name in ("queue", "exchange", "source", "destination"):
            if name in fields:  # RabbitMQ removes these characters too.
                fields[name] = fields[name].replace("\n", "").replace("\r", "")
        session = self._session
        is_passive = fields.pop("passive", False)
        bind_or_unbind = session.unbind if method.endswith("unbind") else session.bind
        match method:
            case "exchange.declare" if is_passive:
                await session.check_exchange_exists(fields["exchange"])
            case "exchange.declare":
                name = fields.pop("exchange")
                exchange_type = fields.pop("exchange_type")
                await session.declare_exchange(name, exchange_type, **fields)
            case "exchange.delete":
                await session.delete_exchange(fields.pop("exchange"), **fields)
            case "exchange.bind" | "exchange.unbind":
                destination, source, routing_key, arguments = fields.values()
                await bind_or_unbind(source, EXCHANGE, destination, routing_key, arguments)
            case "queue.declare":
                name = fields.pop("queue")
                queue_name_and_counts = await (
                    session.count_queue(name)
                    if is_passive
                    else session.declare_queue(name, **fields)
                )
                self._last_declared_queue = queue_name_and_counts.name
                return queue_name_and_counts
            case "queue.bind" | "queue.unbind":
                name, source, routing_key, arguments = fields.values()
                queue = self.resolve_queue_name(name)
                await bind_or_unbind(
                    source, QUEUE, queue, routing_key if routing_key or name else queue, arguments
                )
            case "queue.purge":
                return (await session.purge_queue(self.resolve_queue_name(fields["queue"])),)
            case "queue.delete":
                return (
                    await session.delete_queue(
                        self.resolve_queue_name(fields.pop("queue")), **fields
                    ),
                )
            case _:
                raise AmqpError(
                    AmqpReplyCode.COMMAND_INVALID, f"a channel does not accept {method}"
                )
        return ()
