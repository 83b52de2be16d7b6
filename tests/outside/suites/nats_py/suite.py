"""The tests in nats-py's source package. The last release whose package has them is 2.14.0."""

import asyncio
import json
import sys
from contextlib import ExitStack

from benchmarks.peers import nats
from streamlog.client import Acl, Admin, Operation, ResourceType
from streamlog.tools.certs import directory
from streamlog.tools.local_cluster import (
    ADMIN,
    HOST,
    LISTENERS_VARIABLE,
    NODE_ENTRY_SCRIPT,
    LocalCluster,
)
from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Original, Suite

VERSION = "2.14.0"
WITH_A_SERVER = (
    r"test_(client\w*|js|micro_service)\.py::(?!ClientUtilsTest|ClusterInfoTest|DatetimeFieldsTest)"
)


def install(job):
    install_requirements(job)
    download_source(job, "nats_py", VERSION, "tests")


class Cluster(LocalCluster):
    """A cluster whose nodes have the listeners that a function returns for their number."""

    def __init__(self, folder, nodes, listeners, *, logins="", **options):
        settings = {"STREAMLOG_ELECTION_TIMEOUT_MS": "2000", "STREAMLOG_LEADER_RETURN_MS": "0"}
        settings["STREAMLOG_LOOPBACK_PASSWORDS"] = "true"
        if logins:
            settings["STREAMLOG_AUTHENTICATION"] = logins
        super().__init__(folder, nodes, defaults=settings, **options)
        self._listeners = listeners

    def _listeners_of(self, node):
        return {LISTENERS_VARIABLE: self._listeners(node)}


def start_clusters(job, stack):
    """Start a cluster for each kind of login, and return what `servers.py` needs to know."""
    *addresses, login, tls, optional = (f"{HOST}:{port}" for port in range(7001, 7010))
    alone, together = addresses[:3], addresses[3:]

    def listeners(n):
        # A client learns only of the nodes that have a listener of the same name.
        return f"alone{n}=nats@{alone[n - 1]},all=nats@{together[n - 1]}/{HOST}:{4222 + n}"

    plain = Cluster(job.scratch / "plain", 3, listeners)
    secured = Cluster(
        job.scratch / "secured", 1, lambda _: f"a=nats@{login},b=nats-mtls@{tls}", secure=True
    )
    mixed = Cluster(
        job.scratch / "mixed", 1, lambda _: f"a=nats@{optional}", secure=True, logins="optional"
    )
    for each in plain, secured, mixed:
        stack.callback(each.kill_all)
        asyncio.run(each.start())
    asyncio.run(add_users(secured, mixed))
    return {
        "alone": alone,
        "together": together,
        "login": [login] * 3,
        "tls": [tls] * 3,
        "optional": [optional] * 3,
        "certs": str(secured.certs),
        "node": [sys.executable, "-P", str(NODE_ENTRY_SCRIPT), "server"],
    }


async def add_users(secured, mixed):
    async with Admin(mixed.bootstrap, security=mixed.security) as admin:
        await admin.create_user("bar", "bar")
    async with Admin(secured.bootstrap, security=secured.security) as admin:
        await admin.create_user("foo", "bar")
        await admin.create_user("hoge", "fuga")
        await admin.alter_access(put=[Acl("User:*", Operation.ALL, ResourceType.MQTT_TOPIC, "#")])


def run(job):
    with ExitStack() as stack:
        if job.original:
            directory.init(certs := job.scratch / "certs", {1: (HOST, "localhost")}, [ADMIN])
            servers = {"original": str(nats.SERVER), "certs": str(certs)}
        else:
            servers = start_clusters(job, stack)
        return run_pytest(
            job,
            *("tests", "-c", "/dev/null", "--rootdir=.", "--disable-warnings", "--timeout=400"),
            *("-p", "servers", "--ignore=tests/test_compatibility.py", "--assert=plain"),
            counted=WITH_A_SERVER,
            environment={"NATS_SERVERS": json.dumps(servers | {"scratch": str(job.scratch)})},
        )


SUITE = Suite(
    title="nats-py",
    version=VERSION,
    protocol="NATS",
    covers="All tests that start a server count, including those of JetStream. When a test stops a"
    " server, its connections are cut, but the node keeps running.",
    install=install,
    run=run,
    original=Original(f"NATS {nats.VERSION[1:]}", nats.install),
)
