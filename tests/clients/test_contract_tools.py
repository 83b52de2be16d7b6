"""buf finds nothing in proto/, and would find what breaks."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from contract.clients import ROOT, UNREACHABLE
from contract.toolchains import OTHERS, search_path

BUILD_SECONDS_MAX = 300.0
ENVIRONMENT = os.environ | {"PATH": search_path()}


def _need(name: str) -> None:
    missing = next(each for each in OTHERS if each.name == name).missing()
    if missing:
        pytest.skip(f"{name}: {', '.join(tool.name for tool in missing)} missing")


def _without_network(output: str) -> None:
    if UNREACHABLE.search(output):
        pytest.skip(f"it can not be downloaded: {output[-500:]}")


def _buf(proto: Path) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(
        ["make", "--no-print-directory", "buf", f"PROTO={proto}"],
        cwd=ROOT,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=BUILD_SECONDS_MAX,
        check=False,
    )
    _without_network(done.stdout + done.stderr)
    return done


def test_buf_finds_nothing() -> None:
    """STANDARD lint, and no change that breaks what proto/baseline.binpb holds."""
    _need("buf")
    done = _buf(ROOT / "proto")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("file", "old", "new"),
    [
        ("streamlog/v1/error.proto", "string reason = 2;", "string cause = 2;"),
        ("streamlog/v1/record.proto", "uint32 offset_delta = 4;", "uint32 offset_delta = 9;"),
        ("streamlog/v1/log_service.proto", "  rpc Fetch(stream", "  rpc Pull(stream"),
        ("streamlog/storage/v1/storage.proto", "uint64", "string"),
        ("streamlog/v1/error.proto", "string reason = 2;", "string Reason = 2;"),
    ],
)
def test_buf_would_find_what_breaks(tmp_path: Path, file: str, old: str, new: str) -> None:
    """A field renamed, renumbered or retyped, a call renamed: each is refused."""
    _need("buf")
    proto = tmp_path / "proto"
    shutil.copytree(ROOT / "proto", proto)
    text = (proto / file).read_text()
    assert old in text
    (proto / file).write_text(text.replace(old, new, 1))
    assert _buf(proto).returncode != 0
