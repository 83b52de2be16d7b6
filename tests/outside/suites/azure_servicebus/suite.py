"""The live tests in the source package of azure-servicebus, against one secured node."""

import asyncio
import os
import re
import threading
from contextlib import contextmanager
from socketserver import ThreadingMixIn
from xmlrpc.server import SimpleXMLRPCServer

from streamlog.client import Acl, Admin, Operation, ResourceType, User
from streamlog.model.messaging.entities import dead_letter_queue_name
from streamlog.tools.local_cluster import ADMIN, HOST
from streamlog.tools.servicebus.apply import apply
from streamlog.tools.servicebus.config import parse_config
from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import NOT_RUN, Outcome, Suite
from tests.support.brokers import running_streamlog

VERSION = "7.15.0"
FILES = "list_sessions", "queues", "sb_client", "sessions", "subscriptions", "topic"
WORKERS = 16
"""The tests mostly sleep, for about an hour in all. The longest needs over five minutes."""


class Resources:
    """Creates what the tests would create in Azure. The plugin `local_preparers` calls it."""

    def __init__(self, admin, loop):
        self._admin, self._loop = admin, loop

    def _run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def create(self, entities):
        config = parse_config({"UserConfig": {"Namespaces": [{"Name": "tests", **entities}]}})
        self._run(apply(self._admin, config))

    def delete(self, queue):
        for each in queue, dead_letter_queue_name(queue):
            self._run(self._admin.delete_messaging_queue(each))

    def create_key(self, user, operations=(), prefix=""):
        """Return a key with shared access. With `operations`, its user is new and has only those."""
        queues = ResourceType.TOPIC, f"mq.default.{prefix}"
        if acls := [Acl(f"User:{user}", Operation[e], *queues, prefixed=True) for e in operations]:
            self._run(self._admin.alter_access(put=[User(user), *acls]))
        return self._run(self._admin.create_api_key(user, shared_access=True)).token


class Server(ThreadingMixIn, SimpleXMLRPCServer):
    request_queue_size = WORKERS


@contextmanager
def serving(resources):
    with Server((HOST, 0), logRequests=False, allow_none=True) as server:
        server.register_instance(resources)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://{HOST}:{server.server_address[1]}"
        server.shutdown()


def install(job):
    install_requirements(job)
    download_source(job, "azure-servicebus", VERSION, "tests")


def administration_tests(job):
    """Count the tests of the administration client, which start only with Microsoft's test proxy."""
    source = job.downloads / "source"
    return {
        f"{file.relative_to(source)}::{name}": Outcome(NOT_RUN)
        for file in sorted(source.glob("tests/mgmt_tests/**/test_*.py"))
        for name in re.findall(r"@recorded_by_proxy\w*\s+(?:async )?def (\w+)", file.read_text())
    }


def live_tests(job, resources, ca_file):
    with serving(resources) as url:
        return run_pytest(
            job,
            "tests/test_message.py",
            *(f"tests/test_{each}.py" for each in FILES),
            *(f"tests/async_tests/test_{each}_async.py" for each in FILES),
            *("-c", os.devnull, "--rootdir=.", "--noconftest", "-o", "pythonpath=tests"),
            *("-p", "local_preparers", "-m", "liveTest", "--disable-warnings", "--show-capture=no"),
            *(f"--numprocesses={WORKERS}", "--dist=worksteal", "--timeout=600"),
            environment={
                "SERVICEBUS_RESOURCES": url,
                "SERVICEBUS_HOST": HOST,
                "SERVICEBUS_KEY": resources.create_key(ADMIN),
                "SSL_CERT_FILE": str(ca_file),
            },
        )


def run(job):
    async def with_admin(cluster):
        async with Admin(cluster.bootstrap, security=cluster.security) as admin:
            resources = Resources(admin, asyncio.get_running_loop())
            return await asyncio.to_thread(live_tests, job, resources, cluster.ca_file)

    # With TLS, the SDK connects only to port 5671.
    options = {"secure": True, "protocols": ["servicebus"], "first_ports": {"servicebus": 5671}}
    with running_streamlog(job.scratch, 1, **options) as cluster:
        return administration_tests(job) | asyncio.run(with_admin(cluster))


SUITE = Suite(
    title="azure-servicebus",
    version=VERSION,
    protocol="Service Bus",
    covers="All live tests of the blocking and the asyncio client count, with TLS and logins, and"
    " so do those of the administration client.",
    install=install,
    run=run,
)
