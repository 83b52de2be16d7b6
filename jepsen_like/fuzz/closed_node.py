"""This module runs a secured node on the simulated ports, and calls it as a client would."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import cache
from typing import Any, Final, NamedTuple, TypeVar, cast

from google.protobuf import descriptor_pool, message_factory

from jepsen_like.access.policy import with_key
from jepsen_like.kafka_wire import STREAM
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.disk import SimDisk
from jepsen_like.sim.ports.fabric import Fabric, NetworkConditions
from jepsen_like.sim.ports.network import SimNetwork
from jepsen_like.sim.ports.scheduler import Scheduler
from replication.ports import CallFailed, ClientStream, Ports, StatusCode
from streamlog.access.ports import AccessPorts
from streamlog.model.access import scram
from streamlog.model.settings.address import KAFKA, ListenerConfig
from streamlog.model.settings.node import NodeConfig
from streamlog.node import health, reflection
from streamlog.node.node import PUBLIC_SERVICES, build_node
from streamlog.v1.access_service_pb2 import LoginRequest, LoginResponse

T = TypeVar("T")
METHODS: Final = {
    method.name: method
    for service in (*PUBLIC_SERVICES, health.SERVICE_NAME, reflection.SERVICE_NAMES[1])
    for method in descriptor_pool.Default().FindServiceByName(service).methods
}
"""The descriptors of all methods that clients can call, by name."""
_KAFKA_ADDRESS: Final = "node:9094"
_CONFIG: Final = NodeConfig(
    bind="node:9092",
    listeners=(ListenerConfig("kafka", KAFKA, _KAFKA_ADDRESS, _KAFKA_ADDRESS),),
    bootstrap=True,
    insecure=True,
    authentication="required",
    admin_password_file="unread",  # noqa: S106
    journal_file_bytes=1 << 20,
    groups_partitions=1,
)
_PASSWORD: Final = (scram.SHA_256, "pencil", bytes(scram.SALT_BYTES), scram.ITERATIONS)
CREDENTIAL: Final = scram.derive_credential(*_PASSWORD)
_SALTED: Final = scram.salted_password(*_PASSWORD)
_SILENCE_S: Final = 0.05
"""How long a stream may be silent before the client sends its next message or hangs up."""
_HELD_S: Final = 4
"""The time after which an unanswered Kafka request is assumed to be waiting, like a long poll."""
_PATIENCE_S: Final = 60


class Answer(NamedTuple):
    """An answer holds a call's status and messages. A stream that the client cancelled counts as
    OK.
    """

    code: StatusCode
    messages: list[bytes]


class _Defects(logging.Handler):
    """This handler collects the exceptions that nodes log and survive."""

    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.errors: list[BaseException] = []
        logging.root.addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            self.errors.append(record.exc_info[1])


_defects = cache(_Defects)


def request_of(method: str, fields: dict[str, Any]) -> Any:
    """Build a method's request from its fields. Nested messages are given as dicts too."""
    return message_factory.GetMessageClass(METHODS[method].input_type)(**fields)


class ClosedNode:
    """This is a simulated, secured node with the users admin and alice.

    Each method raises any exception that occurred inside the node.
    """

    def __init__(self, verify_jwt: Any = None) -> None:
        """Start the node and create alice. `verify_jwt` is passed to `AccessPorts`."""
        self._scheduler = scheduler = Scheduler(0)
        self._loop, self._errors = scheduler.new_loop("node"), _defects().errors
        self._fabric = fabric = Fabric(scheduler, NetworkConditions(spike_probability=0))
        fabric.on_handler_error = lambda _host, _method, error: self._errors.append(error)
        network = SimNetwork(fabric, "node", self._loop, node_id=1)
        self._ports = Ports(SimClock(self._loop), SimDisk(), network, scheduler.random("node"))
        self._access = AccessPorts(lambda _: None, verify_jwt, (CREDENTIAL,))
        self._channel = SimNetwork(fabric, "client", self._loop).connect(_CONFIG.bind)
        self.start()
        self.admin = self.log_in()
        self.ask("AlterAccess", put=[{"user": {"name": "alice"}}])
        self.alice = self.new_key("alice")

    def new_key(self, user: str) -> str:
        """Create an API key for a user, and return its authorization header."""
        key, credential = with_key(user)
        self.ask("AlterAccess", put=[{"api_key": asdict(key)}])
        return f"Bearer {credential.security.token}"

    def start(self) -> None:
        """Start the node on its current disk."""
        self._node = build_node(_CONFIG, self._ports, self._access)
        self._run(self._node.start())

    def stop(self) -> None:
        """Stop the node gracefully, as on SIGTERM."""
        self._run(self._node.stop())
        self._ports = replace(self._ports, disk=cast("SimDisk", self._ports.disk).process_killed())

    def log_in(self) -> str:
        """Log in as admin, and return the session's authorization header."""
        return self._run(self._log_in())

    def ask(self, method: str, **fields: Any) -> Any:
        """Make a call as admin, retry until it succeeds, and return the response."""
        request = request_of(method, fields).SerializeToString()
        for _ in range(100):
            if (answer := self.call(method, [request], self.admin)).messages:
                kind = message_factory.GetMessageClass(METHODS[method].output_type)
                return kind.FromString(answer.messages[0])
        raise AssertionError(f"{method}: {answer}")

    def call(self, method: str, requests: Sequence[bytes], authorization: str) -> Answer:
        """Make a call, and assert that neither it nor one of its entries had an internal error."""
        try:
            answer = self._run(self._call(method, requests, authorization))
            # The scheduler keeps cancelled timers until they are due, so time must pass.
            self.wait(_SILENCE_S)
            assert answer.code not in {StatusCode.INTERNAL, StatusCode.UNKNOWN}, answer
            assert not any(b"INTERNAL_ERROR" in each for each in answer.messages), answer
        except Exception as error:
            error.add_note(f"{method} by {authorization!r:.200}: {requests!r:.1000}")
            raise
        return answer

    def connect_kafka(self) -> ClientStream:
        """Connect to the Kafka listener from a new host, as the log omits repeats for the same
        host.
        """
        network = SimNetwork(self._fabric, f"client{len(self._fabric.processes)}", self._loop)
        return network.connect(_KAFKA_ADDRESS).stream(STREAM)

    def exchange(self, stream: ClientStream, frame: bytes) -> bytes | None:
        """Send a Kafka request and return its response.

        The result is empty if no response came, and None if the connection was closed.
        """

        async def exchanged() -> bytes | None:
            await stream.send(frame)
            with suppress(TimeoutError):
                return await asyncio.wait_for(stream.receive(), _HELD_S)
            return b""

        try:
            return self._run(exchanged())
        except Exception as error:
            error.add_note(f"{frame!r:.1000}")
            raise

    def wait(self, seconds: float) -> None:
        """Let `seconds` of virtual time pass."""
        self._run(asyncio.sleep(seconds))

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        result = self._scheduler.complete(self._loop.create_task(work), _PATIENCE_S)
        if self._errors:
            raise self._errors[0]
        assert self._node.failure is None, self._node.failure
        assert not self._loop.failures, self._loop.failures
        return result

    async def _call(self, name: str, requests: Sequence[bytes], authorization: str) -> Answer:
        path, messages = _path(name), []
        try:
            if not METHODS[name].server_streaming:
                timeout_ms = (_PATIENCE_S + 1) * 1_000
                response = await self._channel.unary(path, requests[0], timeout_ms, authorization)
                return Answer(StatusCode.OK, [response])
            stream = self._channel.stream(path, authorization)
            for request in requests:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_SILENCE_S):
                        with suppress(CallFailed):  # `receive` reports the cause.
                            await stream.send(request)
                        while (message := await stream.receive()) is not None:
                            messages.append(message)
            stream.cancel()
        except CallFailed as failure:
            return Answer(failure.code, messages)
        return Answer(StatusCode.OK, messages)

    async def _log_in(self) -> str:
        client = scram.ScramClient(scram.SHA_256, "admin", b"nonce")
        stream = self._channel.stream(_path("Login"))

        async def step(message: bytes) -> LoginResponse:
            request = LoginRequest(mechanism=scram.SHA_256, message=message)
            await stream.send(request.SerializeToString())
            return LoginResponse.FromString(await stream.receive() or b"")

        client.read_challenge((await step(client.first_message)).message)
        token = (await step(client.final_message(_SALTED))).session_token
        await stream.receive()
        return f"Bearer {token}"


def _path(method: str) -> str:
    return f"/{METHODS[method].containing_service.full_name}/{method}"
