"""Mosquitto's tests of its own broker, from Debian's source package. They compare exact packets.

Each test is a script that starts a broker one or more times. `sitecustomize.py` replaces that
start with a request to this module, which empties a broker that is already running.
"""

import asyncio
import os
import re
import subprocess
import sys
import threading
from contextlib import contextmanager
from socketserver import StreamRequestHandler, TCPServer

from benchmarks.peers import mosquitto
from benchmarks.peers.peer import require
from streamlog.client import Admin
from streamlog.tools.local_cluster import HOST
from tests.mqtt.brokers import PORT, running_on_default_port
from tests.mqtt.install import install_mosquitto
from tests.outside.suite import FAILED, NOT_RUN, PASSED, Original, Outcome, Suite

VERSION = "2.0.11"
URL = f"http://deb.debian.org/debian/pool/main/m/mosquitto/mosquitto_{VERSION}.orig.tar.gz"
SHA_256 = "7b36a7198bce85cf31b132f5c6ee36dcf5dadf86fb768501eb1e11ce95d4f78a"
TEST_TIMEOUT_S = 120


def install(job):
    require("apt-get", "Debian 12")
    archive = job.downloads / "source.tar.gz"
    download = [
        "/usr/lib/apt/apt-helper",
        "-qq",
        "download-file",
        URL,
        archive,
        f"SHA256:{SHA_256}",
    ]
    subprocess.run(download, check=True)
    unpack = ["tar", "--no-same-owner", "--strip-components=1", "-xf", archive]
    subprocess.run([*unpack, f"mosquitto-{VERSION}/test"], cwd=job.downloads, check=True)


def scripts(folder):
    """Return the tests in Mosquitto's own list that need no configuration file."""
    listed = re.findall(r"(?m)^ +\(1, '\./(.+)'\)", (folder / "test.py").read_text())
    texts = {
        each.name: each.read_text() for each in sorted(folder.glob("*.py")) if each.name in listed
    }
    return [name for name, text in texts.items() if not re.search("use_conf|write_config", text)]


async def empty(server):
    """Delete all sessions, and then the retained messages, which a session's will may add to."""
    if isinstance(server, mosquitto.Mosquitto):
        server.stop()
        await server.start()
        return
    async with Admin(server.bootstrap) as admin:
        for session in await admin.list_mqtt_sessions():
            await admin.delete_mqtt_session(session.client_id, user=session.user)
        await admin.delete_retained_messages("#")


@contextmanager
def emptying(server):
    """Yield a port. Each connection to it gets one byte once the broker has been emptied."""

    class Handler(StreamRequestHandler):
        def handle(self):
            asyncio.run(empty(server))
            self.wfile.write(b"!")

    with TCPServer((HOST, 0), Handler) as control:
        threading.Thread(target=control.serve_forever, daemon=True).start()
        yield control.server_address[1]
        control.shutdown()


def run_script(folder, name, variables):
    command = ["timeout", str(TEST_TIMEOUT_S), sys.executable, "-u", name, str(PORT)]
    done = subprocess.run(
        command,
        cwd=folder,
        env=variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    text = done.stdout.decode(errors="replace")
    print(name, done.returncode, text, flush=True)
    return Outcome(FAILED if done.returncode else PASSED, text)


def run(job):
    folder = job.downloads / "test" / "broker"
    with (
        running_on_default_port(job.scratch, original=job.original) as server,
        emptying(server) as port,
    ):
        variables = os.environ | {
            "PYTHONPATH": os.pathsep.join(map(str, (job.folder, folder.parent))),
            "EMPTYING_PORT": str(port),
            "IS_MOSQUITTO": "yes" if job.original else "",
        }
        return {
            name: run_script(folder, name, variables) if job.may_run(name) else Outcome(NOT_RUN)
            for name in filter(job.is_wanted, scripts(folder))
        }


SUITE = Suite(
    title="Mosquitto's broker tests",
    version=VERSION,
    protocol="MQTT",
    covers="All tests that need no configuration file count. They compare packets of MQTT 3.1.1"
    " and 5 byte by byte. The limits that they expect in a CONNACK are replaced with streamlog's.",
    install=install,
    run=run,
    original=Original("Mosquitto 2.0.11", install_mosquitto),
)
