"""Gives the clients of STOMP and JMS queues and topics, which they use without declaring anything.

A subscription to a topic or an exchange is a queue with one binding. That queue belongs to its user,
who needs an ACL only to create a stored queue, because that takes a partition and disk space. The
methods raise StreamlogError.
"""

from __future__ import annotations

import json
import re
from typing import Final, NamedTuple

from streamlog.messaging.channel import Channel
from streamlog.messaging.definitions import Definitions
from streamlog.messaging.guard import source_of
from streamlog.messaging.subscription import Subscription
from streamlog.messaging.v1.catalog_pb2 import ACTION_UPDATE
from streamlog.model.cluster_version import DEVICES
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import (
    arguments_text,
    queue_options,
)
from streamlog.model.messaging.conditions import binding_condition
from streamlog.model.messaging.entries import QUEUE, Binding, Queue
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.selectors import NO_LOCAL, SELECTOR
from streamlog.model.messaging.values import Table

_SPECIAL: Final = re.compile(
    r",(/queue/|/topic/|\w+://)|\?consumer\.|\.[>*]$|^Consumer\..+\.VirtualTopic\."
)


class Interest(NamedTuple):
    """The kind of topic subscription that a client asks for.

    Only a named one can be durable or shared.
    """

    name: str = ""
    client_id: str = ""
    """The scope of the name, within the user and the virtual host."""
    is_durable: bool = False
    is_shared: bool = False
    selector: str = ""
    not_from: str = ""
    """The `client_id` whose messages are left out, as with noLocal in JMS."""


class Endpoints:
    """One session's queues and topic subscriptions, which are declared implicitly on first use."""

    def __init__(self, session: Definitions) -> None:
        session.core.require_version("STOMP and AMQP 1.0 clients", DEVICES)
        self._session, self._mirror, self._vhost = session, session.core.mirror, session.vhost
        self._guard, self._has_delays = session.guard, False

    # Sending.

    def is_ready(self, address: Address, *, is_delayed: bool = False) -> bool:
        """Return whether a message may be published without calling `prepare` first."""
        is_missing = address.creates_queue and self._queue(address.key) is None
        return not is_missing and (self._has_delays or not is_delayed)

    async def prepare(
        self, address: Address, arguments: Table | None = None, *, is_delayed: bool = False
    ) -> None:
        """Check that the client may send to an address, and create what is missing.

        The arguments apply only to a new queue. A delayed message has the property `delay_ms`.
        """
        topology, (exchange, key, _) = await self._session.core.current(), address
        if exchange:
            self._guard.check_message(topology, Envelope(exchange, key))
            topology.require_exchange(self._vhost, exchange)
        elif key.startswith(names.TOPIC_PREFIX):
            await self._session.count(key)
        elif not names.node_of_reply_queue(key):
            names.check_not_native(key)
            self._guard.check("send to", QUEUE, key)
            await self._create_if_missing(address, arguments)
            self.require(address)
        if is_delayed and not self._has_delays:
            await self._create_delays()

    def require(self, address: Address) -> None:
        """Raise UNKNOWN_QUEUE if an address names a missing queue, unless that is a reply queue."""
        exchange, key, _ = address
        if not (
            exchange
            or self._queue(key)
            or address.is_for_replies
            or key.startswith(names.TOPIC_PREFIX)
        ):
            names.check_not_native(key)
            self._guard.check("send to", QUEUE, key)
            self._mirror.topology.require_queue(self._vhost, key)

    async def _create_if_missing(self, address: Address, arguments: Table | None) -> None:
        if not self.is_ready(address):
            if _SPECIAL.search(address.key):
                raise StreamlogError(
                    Reason.INVALID_REQUEST,
                    f"{address.key!r} looks like a composite destination, a wildcard, an option or a"
                    " virtual topic of ActiveMQ, which are not supported; if you want a queue of"
                    " this name, create it with `streamlog messaging queue create`",
                )
            await self._session.declare_queue(address.key, arguments=arguments)

    async def _create_delays(self) -> None:
        """Create the queue through which the user's delayed messages reach their exchanges."""
        name, roles = names.delay_queue_name(self._guard.user), self._guard.roles
        queue = self._new(name)._replace(forward_to=names.TOPIC_EXCHANGE, owner_roles=roles)
        await self._session.create_queue(queue)
        if (known := self._queue(name)) and known.owner_roles != roles:
            await self._mirror.execute(ACTION_UPDATE, known._replace(owner_roles=roles))
        self._has_delays = True

    async def temporary_queue(self) -> str:
        """Create a queue that ends with the session. Whoever knows its name may send to it."""
        name = names.TEMPORARY_PREFIX + self._random_name()
        return (await self._session.create_queue(self._new(name, is_exclusive=True))).name

    async def claim(self, client_id: str) -> None:
        """Reserve a client id for this session.

        Raises QUEUE_LOCKED if another session of the user has it.
        """
        name = names.own_queue_name(self._guard.user, "client", client_id)
        await self._session.create_queue(self._new(name, is_exclusive=True))

    # Receiving.

    async def consume(
        self,
        channel: Channel,
        address: Address,
        tag: str,
        interest: Interest,
        *,
        auto_ack: bool = False,
        arguments: Table | None = None,
    ) -> Subscription:
        """Consume a queue, or subscribe to a topic or an exchange.

        Message groups stick to their consumer.

        The arguments are those of the consumer, and of its queue if that is new.
        """
        await self._session.core.current()
        if not address.exchange:
            if interest.selector.strip():
                why = f"selectors are supported only on topics, and {address.key!r} is a queue"
                raise StreamlogError(Reason.INVALID_REQUEST, why)
            if not self.is_ready(address):
                self._guard.check("take from", QUEUE, address.key)
            await self._create_if_missing(address, arguments)
            return await channel.consume(
                address.key, tag, auto_ack=auto_ack, arguments=arguments, keeps_groups=True
            )
        self._guard.check("take from", *source_of(address.exchange, address.pattern))
        queue, condition = await self._plan(address, interest, arguments)
        try:
            if self._queue(queue.name) is None:
                await self._session.create_queue(queue)
            await self._session.bind(
                address.exchange, QUEUE, queue.name, address.pattern, condition
            )
            return await channel.consume(
                queue.name,
                tag,
                auto_ack=auto_ack,
                exclusive=not interest.is_shared,
                arguments=arguments,
                keeps_groups=interest.is_shared,
            )
        except BaseException as error:
            if queue.session and (left := self._queue(queue.name)):
                self._session.core.hosts.delete_soon(left)
            if isinstance(error, StreamlogError) and error.reason is Reason.RESOURCE_RESERVED:
                what = f"the subscription {interest.name!r} of the client id {interest.client_id!r}"
                raise StreamlogError(error.reason, f"{what} already has a consumer") from None
            raise

    async def _plan(
        self, address: Address, interest: Interest, arguments: Table | None
    ) -> tuple[Queue, Table]:
        """Return the queue and the binding arguments for a subscription.

        An existing subscription of the same name is deleted if its topic or selector differs.
        """
        self._mirror.topology.require_exchange(self._vhost, address.exchange)
        wishes = {SELECTOR: interest.selector.strip(), NO_LOCAL: interest.not_from}
        condition: Table = {name: value for name, value in wishes.items() if value}
        binding_condition(text := arguments_text(condition))
        is_named = interest.is_durable or interest.is_shared
        if interest.is_shared and not interest.is_durable:
            # The queue must expire even if it never gets a consumer.
            arguments = {"x-expires": 60_000, **(arguments or {})}
        if queue_options(arguments_text(arguments)).dead_letter_exchange is not None:
            why = "a subscription cannot have x-dead-letter-exchange; bind a queue that has it instead"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        name = self._name_of(interest if is_named else Interest(self._random_name()))
        known = self._binding(name)
        wanted = address.exchange, address.pattern, text
        differs = known and (known.source, known.key, known.arguments) != wanted
        if is_named and (differs or self._queue(name) is None):
            self._guard.check("declare", QUEUE, name)
        if differs:
            await self._session.delete_queue(name, if_unused=True)  # JMS asks for this.
        queue = self._new(name, is_exclusive=not is_named)
        return queue._replace(
            auto_delete=not interest.is_durable, arguments=arguments_text(arguments)
        ), condition

    async def describe(self, interest: Interest) -> tuple[Address, str] | None:
        """Return the address and the selector of a named subscription, or None if there is none."""
        await self._session.core.current()
        if (known := self._binding(self._name_of(interest))) is None:
            return None
        return Address(known.source, known.key), json.loads(known.arguments).get(SELECTOR, "")

    async def unsubscribe(self, interest: Interest) -> None:
        """Delete a named subscription. Raises DECLARATION_CONFLICT if it has a consumer."""
        await self._session.delete_queue(self._name_of(interest), if_unused=True)

    def _name_of(self, interest: Interest) -> str:
        kind = "durable" if interest.is_durable else "subscription"
        return names.own_queue_name(self._guard.user, kind, interest.client_id, interest.name)

    def _binding(self, queue: str) -> Binding | None:
        return next(iter(self._mirror.topology.bindings_to(self._vhost, queue)), None)

    def _queue(self, name: str) -> Queue | None:
        return self._mirror.topology.queues.get((self._vhost, name))

    def _new(self, name: str, *, is_exclusive: bool = False) -> Queue:
        queue, caller = Queue(self._vhost, name, owner=self._guard.user), self._mirror.caller
        if not is_exclusive:
            return queue
        return queue._replace(
            durable=False, session=self._session.id, node=caller.node, member=caller.member
        )

    def _random_name(self) -> str:
        return f"{self._session.core.random.getrandbits(128):032x}"
