"""The tests in redis-py's source package pass for the commands that streamlog serves."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.source_packages import folder_of_tests

COMMANDS = (
    r"(TestRedisCommands|TestBinarySave)::test_(x|b?[lr]m?(push|pop|move)"
    r"|l(len|range|index|insert|pos|rem|set|trim)|binary_lists|client_(id|[gs]etname|setinfo|info)"
    r"|delete|unlink|exists|(echo|info|ping|quit|reset|select|time|type)\b)"
)
"""This matches all tests of streams and lists, and those of the basics of keys and connections."""
PUB_SUB = r"::TestPubSub(?!Metrics|HealthCheck|RedisDown)"
"""This matches the classes of pub/sub tests, apart from three that use no server."""
EXCLUDED = {
    r"shard|ssubscribe|cluster|tests/test_pubsub.*test_ignore_": "These tests use the sharded channels of Redis Cluster.",
    r"binary_(channel|pattern)": "The names of channels must be UTF-8.",
    r"ConnectionKilled": "This test needs CLIENT LIST and CLIENT KILL.",
    r"rejects_regular_command": "These tests send GET, which gets the error for an unknown command.",
    r"test_(delete|unlink|exists|type|info)": "These tests create their keys with SET.",
    r"test_client_setinfo": "These tests also connect to port 6379, whatever the URL says.",
    r"test_select": "There is only database 0.",
    r"test_binary_lists": "This test needs KEYS.",
    r"test_b?(lmove|rpoplpush)": "Elements cannot be moved between lists.",
    r"test_(b?lmpop|l(index|insert|pos|rem|set|trim))": "These commands on lists are not served.",
    r"test_(b?rpop(_count)?|lpushx)\b": "These tests use a list as a stack, or push at both ends.",
    r"test_xadd(_explicit_ms)?\b": "These tests choose the ids of their entries.",
    r"test_xdel\b": "Single entries cannot be deleted.",
    r"test_xgroup_(create_entriesread|setid)": "These tests use the option ENTRIESREAD.",
    r"test_xinfo_stream_full": "XINFO STREAM has no option FULL.",
    r"test_x(nack|delex|ackdel|cfgset)|_(idmp|idempotent|max_count|max_size|with_claim|with_options)": (
        "These commands and options came after Redis 7.2, which is the version that nodes report."
    ),
}
"""The tests that do not run, as regular expressions, each with the reason."""
SLOW = pytest.mark.exhaustive


@pytest.mark.parametrize(
    ("file", "wanted", "count"),
    [
        pytest.param("test_commands.py", COMMANDS, 48, id="commands"),
        pytest.param("test_asyncio/test_commands.py", COMMANDS, 72, id="aio-commands", marks=SLOW),
        # These tests wait for less than a second, which may be too short on a busy machine.
        pytest.param("test_pubsub.py", PUB_SUB, 90, id="pubsub", marks=SLOW),
        pytest.param("test_asyncio/test_pubsub.py", PUB_SUB, 169, id="aio-pubsub", marks=SLOW),
    ],
)
def test_the_clients_own_tests(addresses, protocol, file, wanted, count):
    url, root = f"redis://{addresses[0]}/0", folder_of_tests("redis").parent
    command = [
        *(sys.executable, "-m", "pytest", f"tests/{file}", "-q", "-rfEs", "--tb=short"),
        *("-c", os.devnull, "--rootdir=.", "--confcutdir=.", "--disable-warnings"),
        *("--disable-plugin-autoload", "-p", "asyncio", "--asyncio-mode=auto"),
        *("-o", "asyncio_default_fixture_loop_scope=function"),
        *(f"--redis-url={url}", f"--redis-mod-url={url}", f"--protocol={protocol}"),
        *("-p", "redis_py_plugin", f"--wanted={wanted}", f"--unwanted={'|'.join(EXCLUDED)}"),
        *("-m", "not onlycluster"),
    ]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parent), "COLUMNS": "250"}
    result = subprocess.run(
        command, cwd=root, env=environment, stdout=subprocess.PIPE, timeout=600, check=False
    )
    print(output := result.stdout.decode())
    assert result.returncode == 0
    only_for_resp3 = sum(map(int, re.findall(r"SKIPPED \[(\d+)\].*RESP version", output)))
    assert re.search(rf"(?m)^{count - only_for_resp3} passed", output)
