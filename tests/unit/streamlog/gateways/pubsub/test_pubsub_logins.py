"""The gateway's logins, in front of a node in virtual time."""

import asyncio

import pytest
from grpc.aio import AbortError

from streamlog.client import ClientError, Security
from streamlog.gateways.pubsub.logins import PubSubClients
from tests.support.simulated.client_world import simulated
from tests.unit.streamlog.gateways.registry import test_registry_gateway

world = test_registry_gateway.world


class Context:
    def invocation_metadata(self):
        return [("authorization", "Bearer jwt-1")]

    def peer(self):
        return "ipv6:%5B::1%5D:4000"

    async def abort(self, code, message):
        raise AbortError(f"{code.name}: {message}")


async def call(clients):
    async with clients.use_client(Context()) as client:
        await client.admin().who_am_i()


@simulated
async def test_a_jwt_works_until_it_expires(world):
    clients = PubSubClients(lambda token: world.client(Security(token=token)), logins=True)
    await call(clients)
    await asyncio.sleep(25)
    with pytest.raises(ClientError):
        await call(clients)
    with pytest.raises(AbortError, match="UNAUTHENTICATED"):
        await call(clients)
    await clients.aclose()


@simulated
async def test_only_users_are_served_even_if_the_cluster_serves_anybody(world):
    clients = PubSubClients(lambda _: world.client(Security(), as_node=True), logins=True)
    with pytest.raises(AbortError, match="does not have authentication"):
        await call(clients)
    await clients.aclose()
