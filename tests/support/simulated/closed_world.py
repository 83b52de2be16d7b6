"""Nodes in virtual time that serve only those who log in, and raw calls to them."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from functools import cache
from random import Random

from google.protobuf import descriptor_pool, message_factory

from replication.ports import CallFailed
from streamlog.access.ports import AccessPorts
from streamlog.cluster.calls import failure_reason_of
from streamlog.cluster.metadata.stored_access import entries_to_proto
from streamlog.model.access import scram
from streamlog.model.access.entries import Acl, Operation, ResourceType, User, new_api_key
from streamlog.model.access.rules import RULES
from streamlog.v1.access_service_pb2 import LoginRequest, LoginResponse
from tests.support.simulated.node_world import NodeWorld

PASSWORD = "correct horse"
salted = cache(scram.salted_password)


@cache
def credentials(password=PASSWORD):
    return tuple(
        scram.derive_credential(each, password, Random(each).randbytes(scram.SALT_BYTES))
        for each in scram.MECHANISMS
    )


def acl(principal, text, *, deny=False):
    """Of "READ topic orders", "WRITE topic eu.*" or "ALTER cluster"."""
    operation, kind, name, *_ = f"{text} *".split()
    principal = principal if ":" in principal else f"User:{principal}"
    prefixed = name != "*" and name.endswith("*")
    name = name[:-1] if prefixed else name
    return Acl(principal, Operation[operation], ResourceType[kind.upper()], name, prefixed, deny)


class Method:
    """Its path and messages, by its name."""

    def __init__(self, name, service=None):
        service = service or next(each for each in RULES if name in RULES[each])
        self.path = f"/{service}/{name}"
        full_name = f"{service}.{name}".replace("reflection.v1.", "reflection.v1alpha.")
        found = descriptor_pool.Default().FindMethodByName(full_name)
        self.request = message_factory.GetMessageClass(found.input_type)
        self.response = message_factory.GetMessageClass(found.output_type)
        self.is_stream = found.server_streaming


def bearer(token):
    return token and f"Bearer {token}"


class OpenStream:
    """Read all the time. `end` is None while it lasts, then "OK" or the reason."""

    def __init__(self, world, name, token, node):
        self._world, self._method = world, Method(name)
        self._stream = world.channel(node).stream(self._method.path, authorization=bearer(token))
        self.responses, self.end = [], None
        self._reader = world.loop.create_task(self._read())

    async def _read(self):
        try:
            while (data := await self._stream.receive()) is not None:
                self.responses.append(self._method.response.FromString(data))
            self.end = "OK"
        except CallFailed as failure:
            self.end = failure_reason_of(failure)

    def send(self, **fields):
        self._world.complete(self._stream.send(self._method.request(**fields).SerializeToString()))

    def ask(self, **fields):
        """The next response, or why the stream ended."""
        count = len(self.responses)
        with suppress(CallFailed):
            self.send(**fields)
        self._world.wait(lambda: len(self.responses) > count or self.end is not None)
        return self.responses[count] if len(self.responses) > count else self.end

    def cancel(self):
        self._stream.cancel()


class ClosedWorld(NodeWorld):
    """`admin` is an API key of the first user, `audit` what all nodes wrote."""

    def __init__(self, *, nodes=1, verify_jwt=None, **settings):
        self.audit, self._random = [], Random(1)
        access = AccessPorts(self.audit.append, verify_jwt, credentials())
        super().__init__(nodes=nodes, access=access, **{"authentication": "required", **settings})
        self.admin = self.login("admin")
        self.admin = self.api_key("admin")

    async def calling(self, method, token, node=1, /, **fields):
        method = Method(method)
        request = method.request(**fields).SerializeToString()
        channel = self.channel(node)
        answer = await channel.unary(method.path, request, 60_000, authorization=bearer(token))
        return method.response.FromString(answer)

    def call(self, *arguments, **fields):
        return self.complete(self.calling(*arguments, **fields))

    def outcome(self, *arguments, **fields):
        try:
            self.call(*arguments, **fields)
        except CallFailed as failure:
            return failure_reason_of(failure)
        return "OK"

    def open(self, method, token, node=1):
        async def opening():
            await asyncio.sleep(0)
            return OpenStream(self, method, token, node)

        return self.complete(opening())

    def login(self, user, password=PASSWORD, mechanism=scram.SHA_256, node=1):
        """The session token. Raises CallFailed."""

        async def exchange():
            client = scram.ScramClient(mechanism, user, self._random.randbytes(18))
            stream = self.channel(node).stream(Method("Login").path)

            async def ask(message):
                request = LoginRequest(mechanism=mechanism, message=message)
                await stream.send(request.SerializeToString())
                return LoginResponse.FromString(await stream.receive() or b"")

            challenge = client.read_challenge((await ask(client.first_message)).message)
            final = await ask(client.final_message(salted(mechanism, password, *challenge)))
            client.verify(final.message)
            return final.session_token

        return self.complete(exchange())

    def alter(self, *put, remove=(), **flags):
        entries = {"put": entries_to_proto(put), "remove": entries_to_proto(remove)}
        return self.call("AlterAccess", self.admin, **entries, **flags)

    def api_key(self, user, **fields):
        key, token = new_api_key(user, self._random.randbytes(40))
        self.alter(replace(key, **fields))
        return token

    def user(self, name, *grants):
        """A new one; its API key."""
        self.alter(User(name, credentials()), *(acl(name, each) for each in grants))
        return self.api_key(name)

    def topic(self, name):
        """A new one with a record; its id."""
        topic = self.call("CreateTopic", self.admin, name=name, partition_count=1).topic
        assert self.publish(self.admin, name) == ""
        return topic.topic_id

    def publish(self, token, topic, value=b"v", node=1):
        """The reason of the record's error."""
        records = [{"value": value}]
        return (
            self.call("Publish", token, node, topic=topic, records=records).results[0].error.reason
        )

    def events(self, event):
        return [each for each in self.audit if each["event"] == event]
