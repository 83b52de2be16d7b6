"""`make install` finds an interpreter, or says what is missing."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TOOLS = ("bash", "grep", "make", "mkdir", "touch")
BROKEN = "exit 127"
"""A shim of pyenv: the command is there, the interpreter is not."""
OLD = "exit 1"
"""As an interpreter that was asked whether it is new enough, and has venv."""
GOOD = """
if [ "$1 $2" = "-m venv" ]; then
  mkdir -p .venv/bin
  echo "#!$BASH" >.venv/bin/python
  chmod +x .venv/bin/python
  echo "${0##*/}" >chosen
fi"""


def install(
    folder: Path, interpreters: dict[str, str], *arguments: str
) -> subprocess.CompletedProcess[str]:
    """`make install` where only these interpreters are."""
    commands = folder / "commands"
    commands.mkdir()
    for tool in (*TOOLS, "chmod"):
        (commands / tool).symlink_to(str(shutil.which(tool)))
    for name, script in interpreters.items():
        (commands / name).write_text(f"#!{shutil.which('bash')}\n{script}\n")
        (commands / name).chmod(0o755)
    for name in ("Makefile", "pyproject.toml", "hatch_build.py", "streamlog/client/_codec.c"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)
    return subprocess.run(
        ["make", "install", *arguments],
        cwd=folder,
        env={"PATH": str(commands)},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("interpreters", "chosen"),
    [
        ({"python3.11": GOOD, "python3": GOOD}, "python3.11"),
        ({"python3.13": BROKEN, "python3.12": GOOD, "python3.11": GOOD}, "python3.12"),
        ({"python3.11": OLD, "python3": GOOD}, "python3"),
    ],
)
def test_the_newest_that_works_is_taken(
    tmp_path: Path, interpreters: dict[str, str], chosen: str
) -> None:
    """Whatever else is there."""
    done = install(tmp_path, interpreters)
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "chosen").read_text() == f"{chosen}\n"


def test_another_one_can_be_named(tmp_path: Path) -> None:
    """It goes before newer ones."""
    done = install(tmp_path, {"python3.13": GOOD, "python3.11": GOOD}, "PYTHON=python3.11")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "chosen").read_text() == "python3.11\n"


@pytest.mark.parametrize("interpreters", [{}, {"python3": OLD}])
def test_it_says_what_to_install(tmp_path: Path, interpreters: dict[str, str]) -> None:
    """In the first line, and leaves nothing half made."""
    done = install(tmp_path, interpreters)
    assert done.returncode != 0
    first = done.stderr.splitlines()[0]
    assert "Python 3.11 or newer" in first
    assert "apt-get install python3-venv" in first
    assert not (tmp_path / ".venv").exists()
