"""Runs `streamlog gateway pubsub` as a process."""

from contextlib import contextmanager
from subprocess import Popen
from typing import NamedTuple

from tests.support.processes.gateway_process import gateway_process


class Gateway(NamedTuple):
    process: Popen[str]
    address: str


@contextmanager
def gateway(bootstrap, *options, listen="127.0.0.1:0"):
    arguments = "gateway", "pubsub", "-b", bootstrap, "--bind", listen, *options
    with gateway_process(arguments, r"127\.0\.0\.1:\d+") as (process, address, _):
        yield Gateway(process, address)
