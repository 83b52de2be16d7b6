"""The audit log on a disk that is full or hangs, and under logrotate."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from streamlog.adapters.identity import audit_file
from streamlog.adapters.identity.audit_file import AuditFile
from tests.support.patience import PATIENCE_S, until


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(audit_file, "STOP_TIMEOUT_S", PATIENCE_S)
    return tmp_path / "audit"


def events(path: Path) -> list[Any]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def write(path: Path, *written: dict[str, Any]) -> None:
    with closing(AuditFile(path)) as audit:
        for event in written:
            audit.write(event)


def test_an_event_is_one_line_of_a_private_file(path: Path) -> None:
    event = {"user": 'a"}\n{"b\u2028\udc80'}
    write(path, event)
    write(path, event)
    assert events(path) == [event, event]
    assert path.stat().st_mode & 0o777 == 0o600


def test_events_beyond_the_queue_are_counted(
    path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(audit_file, "WRITE_INTERVAL_S", PATIENCE_S)
    write(path, *[{}] * 10_007)
    *kept, last = events(path)
    assert (len(kept), last["event"], last["count"]) == (10_000, "events_dropped", 7)
    assert caplog.messages == ["audit_events_dropped"]


def test_old_files_are_bounded(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_file, "FILE_BYTES_MAX", 12)
    for number in range(12):
        write(path, {"n": number})
    found = [events(each) for each in sorted(path.parent.iterdir())]
    assert found == [[{"n": number}] for number in range(11, 1, -1)]


@pytest.mark.parametrize("how", ["nocreate", "create", "copytruncate"])
async def test_it_follows_logrotate(path: Path, how: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_file, "WRITE_INTERVAL_S", 0.01)
    with closing(AuditFile(path)) as audit:
        audit.write({"n": 1})
        await until(path.read_bytes)
        if how != "copytruncate":
            await asyncio.to_thread(path.rename, f"{path}.old")
        if how != "nocreate":
            await asyncio.to_thread(path.write_bytes, b"")
        audit.write({"n": 2})
    assert events(path) == [{"n": 2}]


FULL = """
import logging, pathlib, resource, sys, threading
from streamlog.adapters.identity import audit_file
audit_file.STOP_TIMEOUT_S = 60
failed = threading.Event()
logging.getLogger(audit_file.__name__).addFilter(lambda _: failed.set())
audit = audit_file.AuditFile(pathlib.Path(sys.argv[1]))
limits = resource.getrlimit(resource.RLIMIT_FSIZE)
resource.setrlimit(resource.RLIMIT_FSIZE, (14, limits[1]))
audit.write({"n": 2})
assert failed.wait(60)
resource.setrlimit(resource.RLIMIT_FSIZE, limits)
audit.write({"n": 3})
audit.close()
"""


def test_a_full_disk_leaves_whole_lines_and_a_count(path: Path) -> None:
    """A limit on file sizes ends a write in the middle of a line, as a full disk does."""
    write(path, {"n": 1})
    subprocess.run([sys.executable, "-c", FULL, path], check=True)
    assert [each["n"] for each in events(path) if "n" in each] == [1, 3]
    assert [each["count"] for each in events(path) if "count" in each] == [1]


def test_a_file_that_hangs_does_not_keep_the_node(
    path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(audit_file, "STOP_TIMEOUT_S", 0.1)
    os.mkfifo(path)
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK)) as reader:
        write(path, event := {"text": "a" * (2 << 20)})
        assert caplog.messages == ["audit_events_dropped"]
        os.set_blocking(reader.fileno(), True)
        assert json.load(reader) == event
