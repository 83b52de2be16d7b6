"""Translates the AMQP methods `exchange.*` and `queue.*` into calls of the messaging session."""

from __future__ import annotations

from typing import Any

from streamlog.messaging.session import Session
from streamlog.model.messaging.entries import EXCHANGE, QUEUE
from streamlog.protocols.amqp.errors import AmqpError, Code


class Declaring:
    """Handles one channel's declarations, and remembers the queue that it declared last."""

    def __init__(self, session: Session) -> None:
        self._session, self._last_queue = session, ""

    def queue_named(self, name: str) -> str:
        """Return the queue that a name stands for. An empty name means the last declared queue."""
        if not (name or self._last_queue):
            raise AmqpError(Code.NOT_FOUND, "no previously declared queue")
        return name or self._last_queue

    async def handle(self, method: str, given: dict[str, Any]) -> tuple[object, ...]:
        """Run an `exchange.*` or `queue.*` method, and return the arguments of its `-ok` response."""
        for name in ("queue", "exchange", "source", "destination"):
            if name in given:  # RabbitMQ removes these characters too.
                given[name] = given[name].replace("\n", "").replace("\r", "")
        session, is_passive = self._session, given.pop("passive", False)
        change = session.unbind if method.endswith("unbind") else session.bind
        match method:
            case "exchange.declare" if is_passive:
                await session.check_exchange(given["exchange"])
            case "exchange.declare":
                name, type_ = given.pop("exchange"), given.pop("exchange_type")
                await session.declare_exchange(name, type_, **given)
            case "exchange.delete":
                await session.delete_exchange(given.pop("exchange"), **given)
            case "exchange.bind" | "exchange.unbind":
                destination, source, key, arguments = given.values()
                await change(source, EXCHANGE, destination, key, arguments)
            case "queue.declare":
                name = given.pop("queue")
                counts = await (
                    session.count(name) if is_passive else session.declare_queue(name, **given)
                )
                self._last_queue = counts.name
                return counts
            case "queue.bind" | "queue.unbind":
                name, source, key, arguments = given.values()
                queue = self.queue_named(name)
                await change(source, QUEUE, queue, key if key or name else queue, arguments)
            case "queue.purge":
                return (await session.purge(self.queue_named(given["queue"])),)
            case "queue.delete":
                return (await session.delete_queue(self.queue_named(given.pop("queue")), **given),)
            case _:
                raise AmqpError(Code.COMMAND_INVALID, f"a channel does not accept {method}")
        return ()
