"""Wraps stomp.py in a client that waits for the receipt of each frame."""

from queue import Queue
from uuid import uuid4

import stomp

from tests.support.brokers import WAIT_S

KINDS = {
    "1.0": stomp.Connection10,
    "1.1": stomp.Connection11,
    "1.2": stomp.Connection12,
    "ws": stomp.WSConnection,
}


class Refused(Exception):
    """The broker has answered with ERROR."""


class StompClient(stomp.ConnectionListener):  # type: ignore[misc]  # stomp.py has no types.
    def __init__(
        self, address, kind="1.2", login=("guest", "guest"), ca_file=None, host="/", client_id=None
    ):
        name, port = address.split(":")
        hosts, self._kind = [(name, int(port))], kind
        options = {"ws_path": "/ws", "binary_mode": True} if kind == "ws" else {}
        options |= {} if kind == "1.0" else {"vhost": host}
        self.connection = KINDS[kind](
            hosts, try_loopback_connect=False, auto_decode=False, **options
        )
        if ca_file:
            self.connection.set_ssl(hosts, ca_certs=str(ca_file))
        self._answers, self._messages = Queue(), Queue()
        self.on_connected = self.on_receipt = self.on_error = self._answers.put
        self.on_message = self._messages.put
        self.connection.set_listener("test", self)
        self.connection.connect(*login, headers={"client-id": client_id} if client_id else {})
        self._answer()

    def _answer(self):
        if (frame := self._answers.get(timeout=WAIT_S)).cmd == "ERROR":
            raise Refused(frame.body)
        return frame.headers

    def do(self, method, *arguments, **headers):
        """Call a method of stomp.py. Underscores in the names of headers stand for hyphens."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        getattr(self.connection, method)(*arguments, receipt=(receipt := uuid4().hex), **headers)
        assert self._answer()["receipt-id"] == receipt
        return self

    def send(self, destination, *bodies, **headers):
        for body in bodies:
            self.do("send", destination, body, **headers)
        return self

    def subscribe(self, destination, name="s", **headers):
        return self.do("subscribe", destination, name, **headers)

    def settle(self, message, method="ack", **headers):
        names = {"1.0": ["message-id"], "1.1": ["message-id", "subscription"]}
        ids = map(message.headers.get, names.get(self._kind, ["ack"]))
        return self.do(method, *ids, **headers)

    def receive(self):
        return self._messages.get(timeout=WAIT_S)

    def texts(self, count):
        """Return the joined bodies of the next messages."""
        return "".join(self.receive().body.decode() for _ in range(count))

    def close(self):
        self.connection.transport.disconnect_socket()
