"""Connects nats-py to a server, and finds out what has arrived without waiting for silence."""

import nats

from tests.support.brokers import WAIT_S


async def nats_client(address, **options):
    """Return a patient client that never reconnects, so a lost connection fails the test."""
    return await nats.connect(
        address, allow_reconnect=False, connect_timeout=WAIT_S, drain_timeout=WAIT_S, **options
    )


async def flush(client):
    """Wait until the server has handled all earlier commands."""
    # nats-py writes a PING ahead of the commands that it has buffered, so one is not enough.
    await client.flush(WAIT_S)
    await client.flush(WAIT_S)


async def subscribe(client, subject, **options):
    subscription = await client.subscribe(subject, **options)
    await flush(client)
    return subscription


async def catch_up(publisher, *receivers):
    """Wait until the receivers have all earlier messages of a publisher, which arrive in order."""
    await flush(publisher)
    for receiver in receivers:
        marker = await subscribe(receiver, receiver.new_inbox())
        await publisher.publish(marker.subject)
        await marker.next_msg(WAIT_S)


async def arrived(subscription):
    """Take the messages that the client holds for a subscription, and return their payloads."""
    return [(await subscription.next_msg(WAIT_S)).data for _ in range(subscription.pending_msgs)]
