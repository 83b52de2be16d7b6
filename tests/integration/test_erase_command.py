"""`streamlog topic erase` on three real nodes, judged by searching their directories for the bytes."""

import asyncio
import json
import shlex
import signal

import pytest

from streamlog.tools.local_cluster import LocalCluster
from tests.support.byte_search import contains
from tests.support.processes.cli_shell import TIMEOUT_S, Shell
from tests.support.processes.node_processes import free_addresses, until

KEY, VALUE = "customer-4711-customer-4711", "Baker Street 221b, Baker Street 221b"
BINARY_KEY = b"\xfe\x01binary-key-815"
SMALL = {"STREAMLOG_JOURNAL_FILE_BYTES": "1048576", "STREAMLOG_DISK_RESERVE_BYTES": "1048576"}


@pytest.fixture
def cluster(tmp_path):
    made = LocalCluster(tmp_path, 3, defaults=SMALL)
    try:
        asyncio.run(made.start())
        yield made
    finally:
        made.kill_all()


def holders(cluster, *secrets):
    """Return the names in the cluster's directory, such as node-1 or node-1.log, that hold any."""
    found = set()
    for path in cluster.directory.rglob("*"):
        try:
            if path.is_file() and contains(path.read_bytes(), *secrets):
                found.add(path.relative_to(cluster.directory).parts[0])
        except FileNotFoundError:  # A running node has just removed or renamed it.
            return holders(cluster, *secrets)
    return sorted(found)


def test_keys_are_erased_from_all_files_although_a_node_is_away(cluster):
    shell = Shell(cluster.addresses[1], cluster.directory)
    secrets = KEY.encode(), VALUE.encode(), BINARY_KEY
    shell.create("people", "-p", "2", "-r", "3")
    lines = f"a:kept\n{KEY}:{VALUE}\n".encode() + BINARY_KEY + b":x\nb:kept\n"
    for partition, compression in enumerate(("zstd", "none")):
        options = f"--partition={partition}", f"--compression={compression}", "--key-separator=:"
        shell.ok("produce", "people", *options, stdin=lines * 20)
    until(lambda: holders(cluster, *secrets) == ["node-1", "node-2", "node-3"], "all have them")
    cluster.kill(3)

    misspelt = shell.told("did you mean", "topic", "erase", "peple", "-k", KEY, "--yes")
    assert (misspelt.returncode, "people" in misspelt.stderr) == (1, True)
    unconfirmed = shell.decided("topic", "erase", "people", "-k", KEY)
    assert (unconfirmed.returncode, "(40 records found)" in unconfirmed.stderr) == (2, True)

    sheet = f'a\n"{KEY}"\n{KEY} \n{KEY};\nb\n{KEY}\xa0\n{KEY},Ada\nnobody\n'.encode("utf-16")
    from_sheet = "topic", "erase", "people", "--keys-from=-", "--yes"
    for mode in ("--count", "--dry-run"):  # That a and b keep their records is checked below.
        refused = shell.decided(*from_sheet, mode, stdin=sheet)
        assert (refused.returncode, KEY in refused.stdout + refused.stderr) == (1, False)
        assert "no record matches 6 keys: lines 2-4, 6-8 of --keys-from" in refused.stderr
        assert "lines 2-4, 6-7 of --keys-from would match records without" in refused.stderr
    uncounted = shell.decided(*from_sheet, "--dry-run", "--no-count", stdin=sheet)
    assert "part of the key in lines 2-4, 6-7 of --keys-from" in uncounted.stderr

    keys = f"{KEY.encode().hex()}\n\n{BINARY_KEY.hex()}\r\nffff"
    flags = "--keys-from=-", "--key-encoding=hex", "--yes", "--output=json", "--allow-unmatched"
    erased = shell.decided("topic", "erase", "people", *flags, "--reference=DSR-12", stdin=keys)
    report = json.loads(erased.stdout)
    assert (erased.returncode, report["complete"], report["key_count"]) == (1, False, 3)
    assert report["unmatched_keys"] == ["line 4 of --keys-from"]
    assert "node 3 away" in erased.stderr
    assert "node-3" in holders(cluster, *secrets)
    assert KEY not in erased.stdout + erased.stderr + unconfirmed.stderr

    check = "topic", "check-erasure", "people", report["receipt"]
    away = shell.decided(*check).stdout
    assert "Start node 3" in away
    assert "ipv4" not in away
    asyncio.run(cluster.restart(3))
    text = shell.ok(*check, f"--timeout={TIMEOUT_S - 30}")
    assert "Erasure of 3 keys from topic people: COMPLETE, but 1 key MATCHED NO RECORD" in text
    assert "Reference: DSR-12" in text
    assert "the topic had 80 records of the keys" in text
    assert "COMPLETE means that every node" in text
    assert "dead-letter topics" in text
    assert holders(cluster, *secrets) == []
    assert shell.ok("consume", "people", "--from=start", "--exit").split() == ["kept"] * 80

    cluster.kill(3)
    with shell.start("topic", "erase", "people", "-k", "a", "--yes", "--timeout=170") as waiting:
        assert any(b"check-erasure" in line for line in waiting.stderr or ())
        waiting.send_signal(signal.SIGINT)
        _, errors = waiting.communicate(timeout=TIMEOUT_S)
    assert (waiting.returncode, b"Traceback" in errors) == (130, False)


def test_an_erasure_removes_the_bytes_of_trimmed_records(cluster):
    shell = Shell(cluster.addresses[1], cluster.directory)
    for topic, before in (("part", "3"), ("all", "end")):
        shell.create(topic, "-p", "1", "-r", "3")
        for lines in (f"{VALUE}\n" * 2, f"{VALUE}\nkept\n"):
            shell.ok("produce", topic, "--compression=none", stdin=lines)
        shell.ok("topic", "trim", topic, f"--before={before}", "--yes")
    until(lambda: len(holders(cluster, VALUE.encode())) == 3, "a trim leaves the bytes")
    for topic in ("part", "all"):
        shell.ok("topic", "erase", topic, "--key=no-such-key", "--allow-unmatched", "--yes")
    assert holders(cluster, VALUE.encode()) == []
    assert shell.ok("consume", "part", "--from=start", "--exit").split() == ["kept"]

    shell.create("table", "-p", "1", "--set=cleanup.policy=compact")
    shell.ok("produce", "table", "--key-separator=:", stdin='"ada":1\n')
    trim = shell.decided("topic", "trim", "table", "--before=end", "--dry-run")
    assert "also deletes the latest records of keys" in trim.stderr
    erase = shell.decided("topic", "erase", "table", "--key=ada", "--yes")
    assert "--key option 1 would match records with double quotes" in erase.stderr
    unconfirmed = shell.decided("topic", "erase", "table", '--key="ada"')
    assert (unconfirmed.returncode, "last record of partition 0." in unconfirmed.stderr) == (
        2,
        True,
    )
    cure = shlex.split(unconfirmed.stderr.partition("| streamlog ")[2].splitlines()[0])
    shell.ok(*cure, stdin="NULL\n")
    assert "last record" not in shell.decided("topic", "erase", "table", '--key="ada"').stderr


@pytest.mark.quick
@pytest.mark.parametrize(
    ("arguments", "stdin", "code", "message"),
    [
        (["t"], "", 2, "no key was given"),
        (["t", "-k", KEY, "-k", ""], "", 2, "--key option 2 is empty"),
        (["t", "-k", KEY, "--key-encoding=hex"], "", 2, "--key option 1 is not valid hex"),
        (
            ["t", "--keys-from=-", "--key-encoding=base64"],
            f"YQ==\n{KEY}",
            2,
            "line 2 of --keys-from",
        ),
        (["t", "--keys-from=/no/such/file"], "", 2, "cannot read --keys-from"),
        (["t", "-k", KEY, f"--reference=for {KEY}"], "", 2, "contains one of the keys"),
        (["t", "--keys-from=-"], "\n".join(map(str, range(1_001))), 2, "1,001 keys were given"),
        (["__queues", "-k", KEY], "", 1, "is internal"),
        (["t", "-k", KEY], "", 1, "no node answers"),
    ],
    ids=["none", "empty", "hex", "base64", "no file", "reference", "too many", "internal", "dead"],
)
def test_mistakes_are_explained_without_quoting_a_key(tmp_path, arguments, stdin, code, message):
    shell = Shell(free_addresses(1)[0], tmp_path)
    done = shell.run("topic", "erase", *arguments, "--yes", stdin=stdin)
    assert (done.returncode, done.stdout) == (code, "")
    assert message in done.stderr
    assert KEY not in done.stderr
