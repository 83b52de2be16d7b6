"""When the compiled codec is built and used, and what is said when it is not."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from streamlog.client.compiled import DISABLE_VARIABLE

pytestmark = pytest.mark.exhaustive

ROOT = Path(__file__).parents[2]
SOURCES = (
    "client/_codec.c",
    "extensions/_frames.c",
    "extensions/_sieve.c",
    "extensions/_wire.c",
    "extensions/crc32c.h",
)
CAN_COMPILE = shutil.which("cc") and Path(sysconfig.get_path("include"), "Python.h").exists()


@pytest.fixture
def checkout(tmp_path):
    """The package, with nothing built."""
    shutil.copytree(
        ROOT / "streamlog", tmp_path / "streamlog", ignore=shutil.ignore_patterns("*.so")
    )
    return tmp_path


def python(folder, *arguments, **environment):
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=folder,
        env={"PATH": os.environ["PATH"], **environment},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )


def shown(folder, **environment):
    done = python(folder, "-m", "streamlog.cli.main", "version", **environment)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.splitlines()[-1].removeprefix("compiled codec: ")


@pytest.mark.skipif(not CAN_COMPILE, reason="there is no C compiler, or no Python.h")
def test_a_build_is_used_unless_switched_off_stale_or_broken(checkout):
    assert shown(checkout).startswith("off (not built")
    done = python(checkout, ROOT / "hatch_build.py", ".", CFLAGS="-O0 -Wall -Wextra -Werror")
    assert (done.returncode, done.stderr) == (0, "")
    assert shown(checkout) == "on"
    assert shown(checkout, **{DISABLE_VARIABLE: "1"}) == f"off ({DISABLE_VARIABLE} is set)"
    for name in SOURCES:
        source = checkout / "streamlog" / name
        text = source.read_text()
        source.write_text(text + "\n")
        assert shown(checkout).startswith("off (the C source has changed")
        source.write_text(text)
    next(checkout.rglob("*.so")).write_bytes(b"")
    assert shown(checkout).startswith("off (the build does not load")


@pytest.mark.parametrize("compiler", ["no-such-compiler", "false"])
def test_without_a_compiler_the_wheel_is_pure_and_one_line_says_so(tmp_path, compiler):
    code = f"from hatchling.build import build_wheel; build_wheel({str(tmp_path)!r})"
    done = python(ROOT, "-c", code, CC=compiler)
    assert done.returncode == 0, done.stderr
    (notice,) = done.stderr.splitlines()
    assert "the compiled codec is left out" in notice
    assert compiler in notice
    (wheel,) = tmp_path.glob("*-py3-none-any.whl")
    assert b"_codec.cpython" not in wheel.read_bytes()
