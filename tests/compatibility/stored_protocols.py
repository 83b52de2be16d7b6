"""Writes and checks the state that the clients of the messaging protocols and the gateways keep.

Each archive has the protocols of its time, and its `contents.json` says which they are.
"""

import asyncio

from tests.compatibility.stored_bound_topics import check_bound_topics, fill_bound_topics
from tests.compatibility.stored_devices import check_devices, check_restored_devices, fill_devices
from tests.compatibility.stored_gateways import check_gateways, fill_gateways
from tests.compatibility.stored_messaging import check_messaging, fill_messaging
from tests.compatibility.stored_redis import check_redis, fill_redis
from tests.compatibility.stored_schemas import check_schemas, fill_schemas
from tests.compatibility.stored_servicebus import check_servicebus, fill_servicebus
from tests.compatibility.stored_share_group import check_share_group, fill_share_group
from tests.compatibility.stored_subscriptions import check_subscriptions, fill_subscriptions

PROTOCOLS = ["amqp", "mqtt", "stomp", "redis", "nats", "servicebus"]
OWN_TOPICS = ("mq.", "redis.", "sqs.", "sns.", "pubsub.", "own.")
"""The checks of this module read the topics with these prefixes, and write to them."""


async def fill_protocols(cluster):
    """Return what `check_protocols` needs to know."""
    fill_messaging(cluster)
    listed = {"packet_ids": fill_devices(cluster), "entry_ids": fill_redis(cluster)}
    fill_servicebus(cluster)
    fill_subscriptions(cluster)
    await fill_bound_topics(cluster)
    for fill in (fill_share_group, fill_schemas, fill_gateways):
        await asyncio.to_thread(
            fill, cluster
        )  # The blocking client refuses to block an event loop.
    return listed | {"has_messaging": True, "has_servicebus": True, "has_all_protocols": True}


async def check_protocols(cluster, listed, *, is_restored=False):
    """Read each protocol's state, and continue it."""
    if "has_messaging" in listed:
        check_messaging(cluster)
    if "packet_ids" in listed and is_restored:
        check_restored_devices(cluster)
    elif "packet_ids" in listed:
        check_devices(cluster, listed["packet_ids"])
    if "entry_ids" in listed:
        check_redis(cluster, listed["entry_ids"])
    if "has_servicebus" in listed:
        check_servicebus(cluster)
    if "has_all_protocols" in listed:
        check_subscriptions(cluster)
        await check_bound_topics(cluster)
        for check in (check_share_group, check_schemas, check_gateways):
            await asyncio.to_thread(check, cluster)
