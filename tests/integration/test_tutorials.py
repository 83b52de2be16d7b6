"""Follow the tutorials as a reader would, and compare the output with what the pages show.

`test_readme_tour` runs the README and the tour, and `test_load_files` the tutorial on files.
"""

import os
import re
import select
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.integration.test_readme_tour import ROOT, Tour, looks_like, steps

TUTORIALS = ROOT / "docs" / "tutorials"
TIMEOUT_S = 60
UNTIL_CTRL_C = "streamlog queue work"
LAGS_BEHIND = ("streamlog queue list", "streamlog queue dlq list")


def watch_and_interrupt(tour: Tour, command: str, expected: str) -> str:
    """Run a command until it has printed what is expected, press Ctrl-C, and return that text."""
    with subprocess.Popen(
        command.split(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        cwd=tour.directory,
        env={**tour.environment, "PYTHONUNBUFFERED": "1"},  # As on a terminal.
    ) as process:
        assert process.stdout is not None
        output = ""
        while (
            not looks_like(output, expected)
            and select.select([process.stdout], [], [], TIMEOUT_S)[0]
            and (chunk := os.read(process.stdout.fileno(), 65536))
        ):
            output += chunk.decode()
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 0, output
    return output


@pytest.mark.parametrize("page", ["produce-and-consume.md", "first-work-queue.md"])
def test_every_command_and_program(page, tmp_path):
    tour = Tour(tmp_path)
    try:
        for kind, command, expected in steps((TUTORIALS / page).read_text()):
            if kind == "python":
                name = command.partition("\n")[0].removeprefix("# ")
                (tmp_path / name).write_text(tour.here(command))
                continue
            if kind == "dev":
                code, output = 0, tour.start(command)
            elif command.startswith(UNTIL_CTRL_C):
                code, output = 0, watch_and_interrupt(tour, command, expected)
            else:
                code, output = tour.run(command)
            deadline = time.monotonic() + TIMEOUT_S
            while (
                command.startswith(LAGS_BEHIND)
                and not looks_like(output, expected)
                and time.monotonic() < deadline
            ):
                code, output = tour.run(command)
            assert code == 0, f"{command}\n{output}"
            assert looks_like(output, expected), f"{command}\n{output}"
    finally:
        tour.stop()


@pytest.mark.exhaustive
def test_the_installation(tmp_path):
    """Type the page's commands into one shell, in a copy of the clone. It needs a package index."""
    clone = tmp_path / "streamlog"
    tracked = subprocess.check_output(["git", "ls-files", ":!tests"], cwd=ROOT, text=True)
    for name in tracked.splitlines():
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, clone / name, follow_symlinks=False)
    page = (TUTORIALS / "install.md").read_text()
    shown = "".join(re.findall(r"```console\n(.*?)```", page, re.DOTALL))
    commands = re.findall(r"^\$ (.*)", shown, re.MULTILINE)
    assert ".venv/bin/pip install '.[all]'" in commands
    commands += ["rm -r ../streamlog/streamlog", "streamlog query --help >/dev/null"]
    done = subprocess.run(
        ["bash", "-e", "-c", "\n".join(commands)],
        cwd=clone,
        env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert looks_like(done.stdout, re.sub(r"(?m)^\$ .*\n", "", shown)), done.stdout
