"""Builds and runs the programs in clients/."""

import os
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).parents[2]
CLIENTS = Path(__file__).with_name("clients")


def compile_java(name, jars, directory):
    """Compile a class into the directory, and return the command that runs it."""
    source = CLIENTS / "java" / f"{name}.java"
    subprocess.run(["javac", "-cp", f"{jars}/*", "-d", directory, source], check=True)
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*:{directory}", name]


@contextmanager
def background(command, **options):
    """Run a command during the block, and then kill it together with its children."""
    with subprocess.Popen(command, cwd=ROOT, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
