"""The tests in redis-py's source package, in RESP2 and RESP3."""

import os
from contextlib import contextmanager

from benchmarks.peers import redis
from tests.outside.python_suites import download_source, install_requirements, run_pytest
from tests.outside.suite import Original, Suite
from tests.support.brokers import running_peer, running_streamlog

VERSION = "8.2.1"
FILES = "test_commands.py", "test_pubsub.py"
COMMANDS = (
    r"(TestRedisCommands|TestBinarySave)::test_(x|b?[lr]m?(push|pop|move)"
    r"|l(len|range|index|insert|pos|rem|set|trim)|binary_lists|client_(id|[gs]etname|setinfo|info)"
    r"|delete|unlink|exists|(echo|info|ping|quit|reset|select|time|type)\b)"
)
"""This matches all tests of streams and lists, and those of the basics of keys and connections."""
PUB_SUB = r"::TestPubSub(?!Metrics|HealthCheck|RedisDown)"
"""This matches the classes of pub/sub tests, apart from three that use no server."""


def install(job):
    install_requirements(job)
    download_source(job, "redis", VERSION, "tests")


@contextmanager
def broker(job):
    """Yield the address of Redis, or of one of three nodes."""
    if job.original:
        with running_peer(redis.Redis(job.scratch)) as server:
            yield server.redis_addresses[0]
    else:
        with running_streamlog(job.scratch, protocols=["redis"]) as cluster:
            yield cluster.listeners["redis"][1]


def run(job):
    outcomes = {}
    with broker(job) as address:
        url = f"redis://{address}/0"
        for protocol in 2, 3:
            outcomes |= run_pytest(
                job,
                *(f"tests/{folder}{file}" for folder in ("", "test_asyncio/") for file in FILES),
                *("-c", os.devnull, "--rootdir=.", "--confcutdir=.", "--disable-warnings"),
                *("--asyncio-mode=auto", "-o", "asyncio_default_fixture_loop_scope=function"),
                *(f"--redis-url={url}", f"--redis-mod-url={url}", f"--protocol={protocol}"),
                *("-p", "without_flushdb", "-m", "not onlycluster", "--timeout=60"),
                "--tb=native",  # Otherwise each failure parses a file of 10,000 lines.
                counted=f"{COMMANDS}|{PUB_SUB}",
                variant=f"RESP{protocol}:",
            )
    return outcomes


SUITE = Suite(
    title="redis-py",
    version=VERSION,
    protocol="Redis",
    covers="Its tests of pub/sub, lists, streams and connections count, for the blocking and the"
    " asyncio client. Those of other data types do not, because streamlog is not a key-value store.",
    install=install,
    run=run,
    original=Original(f"Redis {redis.VERSION}", redis.install),
)
