"""The tests in stomp.py's source package. The packages of its recent versions have no tests."""

import os
from contextlib import contextmanager

from benchmarks.peers import rabbitmq
from streamlog.tools.local_cluster import HOST
from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Original, Suite
from tests.stomp.brokers import TCP_PORT, RabbitMqWithStomp
from tests.support.brokers import running_peer, running_streamlog

VERSION = "4.1.24"
FILES = "activemq basic cli misc nonascii override_threading rabbitmq s10 s11 s12 threading"
USER, PASSWORD = "admin", "password"
"""One test has this login built in."""
WITH_BROKER = r"^(?!.*(_timeout|noresponse)$)"
"""The tests of timeouts use a mock of a server, or none."""


class RabbitMqWithAdmin(RabbitMqWithStomp):
    async def _configure(self, number):
        command = await super()._configure(number)
        with (self.directory / f"{number}.conf").open("a") as file:
            file.write(f"default_user = {USER}\ndefault_pass = {PASSWORD}\n")
        return command


def install(job):
    install_requirements(job)
    download_source(job, "stomp.py", VERSION)


@contextmanager
def broker(job):
    """Serve STOMP on TCP_PORT, with RabbitMQ or with one of three nodes."""
    if job.original:
        running = running_peer(RabbitMqWithAdmin(job.scratch, 1))
    else:
        running = running_streamlog(
            job.scratch, protocols=["stomp"], first_ports={"stomp": TCP_PORT}
        )
    with running:
        yield


def run(job):
    place = {
        "HOST": HOST,
        "PORT": str(TCP_PORT),
        "USER": USER,
        "PASSWORD": PASSWORD,
        "VHOST": "/",
    }
    with broker(job):
        return run_pytest(
            job,
            *(f"stomp/test/{each}_test.py" for each in FILES.split()),
            *(
                "-c",
                os.devnull,
                "--rootdir=.",
                "--confcutdir=.",
                "--disable-warnings",
                "--timeout=60",
            ),
            *("-p", "with_is_alive"),
            counted=WITH_BROKER,
            environment={
                f"{kind}_{k}": v for kind in ("STD", "RABBITMQ") for k, v in place.items()
            },
        )


SUITE = Suite(
    title="stomp.py",
    version=VERSION,
    protocol="STOMP",
    covers="Its tests of STOMP 1.0, 1.1 and 1.2 and of its command line count. Those that need"
    " its own TLS certificates, IPv6, Apollo or stompserver do not.",
    install=install,
    run=run,
    original=Original("RabbitMQ 4", rabbitmq.install_server),
)
