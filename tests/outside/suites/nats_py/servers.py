"""A pytest plugin that provides `tests.utils`, the set-up that nats-py's source package leaves out.

A test's server is a real nats-server, or a port that leads to a node of a running cluster. Only the
tests of discovery start nodes of their own.
"""

import asyncio
import json
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import types
import unittest
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from pathlib import Path

from outside_forwarder import HOST, Forwarder

GIVEN = json.loads(os.environ["NATS_SERVERS"])
ORIGINAL, CERTS = GIVEN.get("original"), Path(GIVEN["certs"])
CA, CLIENT, NODE = CERTS / "ca.crt", CERTS / "client-admin", CERTS / "node-1"
PATIENCE_S = 150
FOO, HOGE = ("--user", "foo", "--pass", "bar"), ("--user", "hoge", "--pass", "fuga")


class Server:
    """One server of a test. Only nats-server gets the flags."""

    def __init__(self, port, *flags, kind="alone"):
        self.port, self.http_port, self._flags, self._kind = port, port + 4000, flags, kind
        self._stop: Callable[[], object] = lambda: None

    def start(self):
        folder = tempfile.mkdtemp(dir=GIVEN["scratch"])
        if ORIGINAL:
            self._spawn([ORIGINAL, "-a", HOST, "-p", self.port, *self._nats_flags(folder)], folder)
        elif self._kind == "joining":
            self._spawn([*GIVEN["node"], *self._node_flags(folder)], folder)
        else:
            self._stop = Forwarder(self.port, GIVEN[self._kind][(self.port - 4223) % 3]).close

    def stop(self):
        stop, self._stop = self._stop, lambda: None
        stop()

    def _nats_flags(self, folder):
        flags = ["-m", self.http_port, *self._flags, *["-sd", folder] * ("-js" in self._flags)]
        if self._kind == "tls":
            flags += ["--tlsverify", "--tlscacert", CA]
            flags += ["--tlscert", NODE / "server.crt", "--tlskey", NODE / "server.key"]
        elif self._kind in ("joining", "together"):
            flags += ["--cluster_name", "test", "--cluster", f"nats://{HOST}:{self.port + 2000}"]
            flags += ["--routes", f"nats://{HOST}:6223"]
        return flags

    def _node_flags(self, folder):
        return [
            *(f"--data-dir={folder}/data", f"--node-id={self.port - 4222}"),
            *(f"--bind={HOST}:{self.port + 2000}", f"--operations-bind={HOST}:{self.http_port}"),
            f"--controllers=1@{HOST}:6223",
            *["--bootstrap"] * (self.port == 4223),
        ]

    def _spawn(self, command, folder):
        listeners = {"STREAMLOG_LISTENERS": f"nats=nats@{HOST}:{self.port}"}
        variables = {**os.environ, **listeners, "STREAMLOG_DISK_RESERVE_BYTES": "0"}
        with (Path(folder) / f"node-{self.port}.log").open("w") as log:
            process = subprocess.Popen([*map(str, command)], env=variables, stdout=log, stderr=log)

        def stop():
            process.kill()
            process.wait()

        self._stop = stop
        while process.poll() is None:
            with suppress(OSError), socket.create_connection((HOST, self.port)):
                return
            time.sleep(0.05)
        raise RuntimeError(f"The server has ended. Its log is in {folder}.")


def case(*servers, started=None, needs_files=False):
    """Return a base class whose tests get new servers, each given as a port, flags and a kind."""

    class Case(unittest.TestCase):
        def setUp(self):
            if needs_files and ORIGINAL:
                self.skipTest("The source package lacks this server's configuration.")
            self.loop = asyncio.new_event_loop()
            self.addCleanup(self.loop.close)
            self.ssl_ctx = ssl.create_default_context(cafile=CA)
            self.ssl_ctx.load_cert_chain(CLIENT / "client.crt", CLIENT / "client.key")
            self.server_pool = [Server(port, *flags, kind=kind) for port, flags, kind in servers]
            for each in self.server_pool:
                self.addCleanup(each.stop)
            for each in self.server_pool[:started]:
                each.start()

    return Case


def async_test(test):
    """Run a coroutine as a test, with a time limit that a busy machine can keep."""

    @wraps(test)
    def run(*arguments):
        asyncio.run(asyncio.wait_for(test(*arguments), PATIENCE_S))

    return run


PLAIN, TLS, PORTS = (4222, (), "alone"), (4224, (), "tls"), (4223, 4224, 4225)
TOKENS = zip(PORTS, ("token", "token", "secret"), strict=True)
utils = sys.modules["tests.utils"] = types.ModuleType("tests.utils")
vars(utils).update(
    SingleServerTestCase=case(PLAIN),
    MultiServerAuthTestCase=case((4223, FOO, "login"), (4224, HOGE, "login")),
    MultiServerAuthTokenTestCase=case(*((port, ("--auth", key), "login") for port, key in TOKENS)),
    TLSServerTestCase=case(TLS),
    MultiTLSServerAuthTestCase=case((4223, FOO, "tls"), (4224, HOGE, "tls")),
    ClusteringTestCase=case(*((port, (), "joining") for port in PORTS), started=1),
    ClusteringDiscoveryAuthTestCase=case(*((port, FOO, "together") for port in PORTS)),
    SingleJetStreamServerTestCase=case((4222, ("-js",), "alone")),
    SingleJetStreamServerLimitsTestCase=case(PLAIN, needs_files=True),
    TLSServerHandshakeFirstTestCase=case(TLS, needs_files=True),
    NkeysServerTestCase=case(PLAIN, needs_files=True),
    TrustedServerTestCase=case(PLAIN, needs_files=True),
    SingleWebSocketServerTestCase=case(PLAIN, needs_files=True),
    SingleWebSocketTLSServerTestCase=case(PLAIN, needs_files=True),
    NoAuthUserServerTestCase=case((4555, (), "optional"), needs_files=True),
    async_test=async_test,
    async_long_test=async_test,
    get_config_file=lambda name: str(Path("tests", name).absolute()),
    json=json,  # Some tests rely on this import of the original module.
)
