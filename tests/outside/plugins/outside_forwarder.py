"""Passes connections from a port that a suite has hard-coded to a broker.

Plugins import it in a suite's own environment, so it imports nothing of this project.
"""

import socket
import threading
from contextlib import suppress

HOST = "127.0.0.1"


class Forwarder:
    """Listens from its creation until `close`."""

    def __init__(self, port, address):
        host, _, target = address.rpartition(":")
        self._target = host, int(target)
        self._listener = socket.create_server((HOST, port))
        self._sockets = set()
        self._accepting = _started(self._accept)

    def close(self):
        """Refuse new connections and end the open ones, as the death of a server does."""
        _shut_down(self._listener)
        self._accepting.join()
        self._listener.close()
        for each in list(self._sockets):
            _shut_down(each)

    def _accept(self):
        with suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                self._sockets.add(client)
                _started(self._serve, client)

    def _serve(self, client):
        with client, suppress(OSError), socket.create_connection(self._target) as broker:
            for each in client, broker:
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answering = _started(_copy, broker, client)
            _copy(client, broker)
            answering.join()
        self._sockets.discard(client)


def _started(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _copy(source, target):
    with suppress(OSError):
        while piece := source.recv(1 << 18):
            target.sendall(piece)
    _shut_down(target, socket.SHUT_WR)


def _shut_down(link, how=socket.SHUT_RDWR):
    with suppress(OSError):
        link.shutdown(how)
