"""A client that sends and reads single frames, for what a library hides or refuses to send."""

import socket
import struct

from pika import frame, spec

from tests.support.brokers import WAIT_S

METHOD, HEADER, BODY, HEARTBEAT = 1, 2, 3, 8
FRAME_MAX = 8_192
CAPABILITIES = {
    "connection.blocked": True,
    "consumer_cancel_notify": True,
    "authentication_failure_close": True,
}


def framed(kind, payload=b"", channel=1):
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"


def encoded(method, channel=1):
    return frame.Method(channel, method).marshal()


def header(size, properties=b"\0\0"):
    return framed(HEADER, struct.pack(">HHQ", 60, 0, size) + properties)


def message(key, body=b"a", properties=b"\0\0", **options):
    publish = encoded(spec.Basic.Publish(routing_key=key, **options))
    return publish + header(len(body), properties) + framed(BODY, body)


class Wire:
    def __init__(self, address):
        host, port = address.split(":")
        self.socket = socket.create_connection((host, port), WAIT_S)
        self.input = self.socket.makefile("rb")
        self.send = self.socket.sendall

    def close(self):
        self.input.close()
        self.socket.close()

    def log_in(self, heartbeat=0, mechanism="PLAIN", response=b"\0guest\0guest"):
        self.send(b"AMQP\0\0\x09\x01")
        self.start = self.method()
        login = spec.Connection.StartOk({"capabilities": CAPABILITIES}, mechanism, response)
        self.tune = self.call(login, 0)
        self.send(encoded(spec.Connection.TuneOk(10, FRAME_MAX, heartbeat), 0))

    def open(self, **options):
        """Log in, and open the default virtual host and channel 1."""
        self.log_in(**options)
        assert self.call(spec.Connection.Open(), 0).NAME == "Connection.OpenOk"
        assert self.call(spec.Channel.Open()).NAME == "Channel.OpenOk"

    def frame(self):
        """Return the next frame's type and payload. Raises ConnectionError at the end."""
        if not (start := self.input.read(7)):
            raise ConnectionError("The broker closed the socket.")
        kind, _, size = struct.unpack(">BHI", start)
        assert size + 8 <= FRAME_MAX
        return kind, self.input.read(size + 1)[:-1]

    def method(self):
        """Return the next method, and skip all other frames."""
        while (found := self.frame())[0] != METHOD:
            pass
        decoded = frame.decode_frame(framed(*found))[1]
        assert isinstance(decoded, frame.Method)
        return decoded.method

    def call(self, method, channel=1):
        self.send(encoded(method, channel))
        return self.method()

    def names(self, count):
        return [self.method().NAME for _ in range(count)]
