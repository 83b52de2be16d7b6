"""The two that conversations are held with. `settle` waits until all changes have taken effect."""

import socket
import uuid
from contextlib import ExitStack, suppress

from jepsen_like.kafka_wire import request_frame, response_of
from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.messages.create_acls import AclCreation, CreateAclsRequest
from streamlog.protocols.kafka.messages.describe_acls import DescribeAclsRequest
from tests.kafka.oracle import access
from tests.support.processes.node_processes import WAIT_SECONDS
from tests.support.simulated.kafka_world import ClosedKafkaWorld


class SimulatedNode(ExitStack):
    def __init__(self):
        super().__init__()
        self.enter_context(silence())
        self._world = ClosedKafkaWorld()
        self.callback(self._world.dispose)

    def connect(self, *, admin=True):
        return self._world.kafka(token=self._world.admin if admin else "")

    def settle(self):
        self._world.run(0.05)


class LiveKafka(ExitStack):
    def __init__(self, kafka):
        super().__init__()
        self._kafka = kafka
        self._own = self.connect()

    def connect(self, *, admin=True):
        host, port = (self._kafka.bootstrap if admin else self._kafka.sasl_address).split(":")
        connected = self.enter_context(socket.create_connection((host, port), WAIT_SECONDS))
        return Connection(self.enter_context(connected.makefile("rwb")))

    def settle(self):
        """A broker applies the metadata log in order, and ACLs last."""
        marker = access.acl(access.GROUP, uuid.uuid4().hex, access.READ, user="User:marker")
        self._own.send(CreateAclsRequest([AclCreation(*marker)]), 1)
        assert self._own.answer().results[0].error_code == 0
        for _ in range(100_000):
            self._own.send(DescribeAclsRequest(*marker), 1)
            if self._own.answer().resources:
                return
        raise AssertionError("Kafka does not apply its metadata")


class Connection:
    """One request at a time."""

    def __init__(self, stream):
        self._stream = stream

    def send(self, body, version):
        self._sent = body, version
        frame = request_frame(body, version, 0, b"test")
        self._stream.write(len(frame).to_bytes(4) + frame)
        self._stream.flush()

    def answer(self):
        with suppress(ConnectionResetError):
            if size := self._stream.read(4):
                return response_of(*self._sent, self._stream.read(int.from_bytes(size)))
        return None
