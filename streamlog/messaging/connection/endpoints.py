"""Gives the clients of STOMP and JMS queues and topics, which they use without declaring anything.

A subscription to a topic or an exchange is a queue with one binding. That queue belongs to its user,
who needs an ACL only to create a stored queue, because that takes a partition and disk space. The
methods raise StreamlogError.
"""

from __future__ import annotations

import json
import re
from typing import Final, NamedTuple

from streamlog.messaging.connection.channel import MessagingChannel
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.subscription import ChannelConsumer
from streamlog.messaging.guard import binding_source_resource
from streamlog.messaging.v1.catalog_pb2 import ACTION_UPDATE
from streamlog.model.cluster_version import VERSION_WITH_MQTT
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.arguments import (
    queue_options,
    serialize_arguments,
)
from streamlog.model.messaging.conditions import compile_binding_filter
from streamlog.model.messaging.entries import QUEUE, CatalogBinding, CatalogQueue
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.selectors import NO_LOCAL, SELECTOR
from streamlog.model.messaging.values import Table

_UNSUPPORTED_ACTIVEMQ_NAME: Final = re.compile(
    r",(/queue/|/topic/|\w+://)|\?consumer\.|\.[>*]$|^Consumer\..+\.VirtualTopic\."
)


class SubscriptionOptions(NamedTuple):
    """The kind of topic subscription that a client asks for.

    Only a named one can be durable or shared.
    """

    name: str = ""
    client_id: str = ""
    """The client id to which the subscription's name belongs.

    Subscriptions with the same name are distinct if their client ids, users or virtual hosts differ.
    """
    is_durable: bool = False
    is_shared: bool = False
    selector: str = ""
    not_from: str = ""
    """The `client_id` whose messages are left out, as with noLocal in JMS."""


class ImplicitDestinations:
    """One session's queues and topic subscriptions, which are declared implicitly on first use."""

    def __init__(self, session: VirtualHostOperations) -> None:
        session.core.require_version("STOMP and AMQP 1.0 clients", VERSION_WITH_MQTT)
        self._session = session
        self._mirror = session.core.mirror
        self._vhost = session.vhost
        self._guard = session.guard
        self._has_delay_queue = False

    # Sending.

    def is_ready_to_publish(self, address: Address, *, is_delayed: bool = False) -> bool:
        """Return whether a message may be published without calling `prepare` first."""
        is_missing = address.creates_queue and self._find_queue(address.key) is None
        return not is_missing and (self._has_delay_queue or not is_delayed)

    async def prepare(
        self, address: Address, arguments: Table | None = None, *, is_delayed: bool = False
    ) -> None:
        """Check that the client may send to an address, and create the address's queue if it is missing.

        `arguments` apply only to a new queue. With `is_delayed`, which is for a message with the
        property `delay_ms`, the user's delay queue is created too.
        """
        topology, (exchange, routing_key, _) = await self._session.core.current_topology(), address
        if exchange:
            self._guard.check_message(topology, Envelope(exchange, routing_key))
            topology.require_exchange(self._vhost, exchange)
        elif routing_key.startswith(names.TOPIC_PREFIX):
            await self._session.count_queue(routing_key)
        elif not names.node_of_reply_queue(routing_key):
            names.check_not_native(routing_key)
            self._guard.check("send to", QUEUE, routing_key)
            await self._create_if_missing(address, arguments)
            self.require_exists(address)
        if is_delayed and not self._has_delay_queue:
            await self._create_delay_queue()

    def require_exists(self, address: Address) -> None:
        """Raise UNKNOWN_QUEUE if an address names a missing queue, unless that is a reply queue."""
        exchange, routing_key, _ = address
        if not (
            exchange
            or self._find_queue(routing_key)
            or address.is_reply_queue
            or routing_key.startswith(names.TOPIC_PREFIX)
        ):
            names.check_not_native(routing_key)
            self._guard.check("send to", QUEUE, routing_key)
            self._mirror.topology.require_queue(self._vhost, routing_key)

    async def _create_if_missing(self, address: Address, arguments: Table | None) -> None:
        if not self.is_ready_to_publish(address):
            if _UNSUPPORTED_ACTIVEMQ_NAME.search(address.key):
                raise StreamlogError(
                    Reason.INVALID_REQUEST,
                    f"{address.key!r} looks like a composite destination, a wildcard, an option or a"
                    " virtual topic of ActiveMQ, which are not supported; if you want a queue of"
                    " this name, create it with `streamlog messaging queue create`",
                )
            await self._session.declare_queue(address.key, arguments=arguments)

    async def _create_delay_queue(self) -> None:
        """Create the internal queue that holds the user's delayed messages until they are due."""
        name = names.delay_queue_name(self._guard.user)
        roles = self._guard.roles
        queue = self._new_queue_entry(name)._replace(
            forward_to=names.TOPIC_EXCHANGE, owner_roles=roles
        )
        await self._session.create_queue(queue)
        if (existing_queue := self._find_queue(name)) and existing_queue.owner_roles != roles:
            await self._mirror.execute(ACTION_UPDATE, existing_queue._replace(owner_roles=roles))
        self._has_delay_queue = True

    async def create_temporary_queue(self) -> str:
        """Create a queue that ends with the session. Whoever knows its name may send to it."""
        name = names.TEMPORARY_PREFIX + self._random_name()
        return (
            await self._session.create_queue(self._new_queue_entry(name, is_exclusive=True))
        ).name

    async def claim_client_id(self, client_id: str) -> None:
        """Reserve a client id for this session.

        Raises QUEUE_LOCKED if another session of the user has it.
        """
        name = names.user_queue_name(self._guard.user, "client", client_id)
        await self._session.create_queue(self._new_queue_entry(name, is_exclusive=True))

    # Receiving.

    async def consume(
        self,
        channel: MessagingChannel,
        address: Address,
        tag: str,
        options: SubscriptionOptions,
        *,
        auto_ack: bool = False,
        arguments: Table | None = None,
    ) -> ChannelConsumer:
        """Add a consumer to a queue, or subscribe to a topic or an exchange, and return the consumer.

        All messages of one message group (JMSXGroupID) go to the same consumer. `arguments` apply to
        the consumer, and also to its queue if the queue is new.
        """
        await self._session.core.current_topology()
        if not address.exchange:
            if options.selector.strip():
                error_message = (
                    f"selectors are supported only on topics, and {address.key!r} is a queue"
                )
                raise StreamlogError(Reason.INVALID_REQUEST, error_message)
            if not self.is_ready_to_publish(address):
                self._guard.check("take from", QUEUE, address.key)
            await self._create_if_missing(address, arguments)
            return await channel.consume(
                address.key, tag, auto_ack=auto_ack, arguments=arguments, keeps_groups=True
            )
        self._guard.check(
            "take from", *binding_source_resource(address.exchange, address.binding_key)
        )
        queue, binding_arguments = await self._plan_subscription(address, options, arguments)
        try:
            if self._find_queue(queue.name) is None:
                await self._session.create_queue(queue)
            await self._session.bind(
                address.exchange, QUEUE, queue.name, address.binding_key, binding_arguments
            )
            return await channel.consume(
                queue.name,
                tag,
                auto_ack=auto_ack,
                exclusive=not options.is_shared,
                arguments=arguments,
                keeps_groups=options.is_shared,
            )
        except BaseException as error:
            if queue.session and (leftover_queue := self._find_queue(queue.name)):
                self._session.core.hosts.delete_in_background(leftover_queue)
            if isinstance(error, StreamlogError) and error.reason is Reason.RESOURCE_RESERVED:
                subscription_description = (
                    f"the subscription {options.name!r} of the client id {options.client_id!r}"
                )
                raise StreamlogError(
                    error.reason, f"{subscription_description} already has a consumer"
                ) from None
            raise

    async def _plan_subscription(
        self, address: Address, options: SubscriptionOptions, arguments: Table | None
    ) -> tuple[CatalogQueue, Table]:
        """Return the queue and the binding arguments for a subscription.

        An existing subscription of the same name is deleted if its topic or selector differs.
        """
        self._mirror.topology.require_exchange(self._vhost, address.exchange)
        filter_arguments = {SELECTOR: options.selector.strip(), NO_LOCAL: options.not_from}
        binding_arguments: Table = {
            name: value for name, value in filter_arguments.items() if value
        }
        compile_binding_filter(arguments_json := serialize_arguments(binding_arguments))
        is_named = options.is_durable or options.is_shared
        if options.is_shared and not options.is_durable:
            # The queue must expire even if it never gets a consumer.
            arguments = {"x-expires": 60_000, **(arguments or {})}
        if queue_options(serialize_arguments(arguments)).dead_letter_exchange is not None:
            error_message = "a subscription cannot have x-dead-letter-exchange; bind a queue that has it instead"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        name = self._subscription_queue_name(
            options if is_named else SubscriptionOptions(self._random_name())
        )
        existing_binding = self._first_binding_to(name)
        requested_binding = address.exchange, address.binding_key, arguments_json
        has_changed = (
            existing_binding
            and (existing_binding.source, existing_binding.key, existing_binding.arguments)
            != requested_binding
        )
        if is_named and (has_changed or self._find_queue(name) is None):
            self._guard.check("declare", QUEUE, name)
        if has_changed:
            await self._session.delete_queue(name, if_unused=True)  # JMS asks for this.
        queue = self._new_queue_entry(name, is_exclusive=not is_named)
        return queue._replace(
            auto_delete=not options.is_durable, arguments=serialize_arguments(arguments)
        ), binding_arguments

    async def describe_subscription(
        self, options: SubscriptionOptions
    ) -> tuple[Address, str] | None:
        """Return the address and the selector of a named subscription, or None if there is none."""
        await self._session.core.current_topology()
        if (
            existing_binding := self._first_binding_to(self._subscription_queue_name(options))
        ) is None:
            return None
        return Address(existing_binding.source, existing_binding.key), json.loads(
            existing_binding.arguments
        ).get(SELECTOR, "")

    async def unsubscribe(self, options: SubscriptionOptions) -> None:
        """Delete a named subscription. Raises DECLARATION_CONFLICT if it has a consumer."""
        await self._session.delete_queue(self._subscription_queue_name(options), if_unused=True)

    def _subscription_queue_name(self, options: SubscriptionOptions) -> str:
        kind = "durable" if options.is_durable else "subscription"
        return names.user_queue_name(self._guard.user, kind, options.client_id, options.name)

    def _first_binding_to(self, queue: str) -> CatalogBinding | None:
        return next(iter(self._mirror.topology.bindings_to(self._vhost, queue)), None)

    def _find_queue(self, name: str) -> CatalogQueue | None:
        return self._mirror.topology.queues.get((self._vhost, name))

    def _new_queue_entry(self, name: str, *, is_exclusive: bool = False) -> CatalogQueue:
        queue = CatalogQueue(self._vhost, name, owner=self._guard.user)
        caller = self._mirror.caller
        if not is_exclusive:
            return queue
        return queue._replace(
            durable=False, session=self._session.id, node=caller.node, member=caller.member
        )

    def _random_name(self) -> str:
        return f"{self._session.core.random.getrandbits(128):032x}"
