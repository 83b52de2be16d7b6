"""Installs programs that tests need from conda-forge, into the cache that all checkouts share."""

from __future__ import annotations

import fcntl
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from benchmarks.peers.peer import CACHE

INSTALL_TIMEOUT_S = 900


def program(package: str, name: str) -> Path:
    """Return the path of the program `name` of a pinned package, such as "seaweedfs=4.18".

    The first call installs the package, and calls from other processes wait for it. The test is
    skipped if that needs micromamba and the machine has none. CI treats such a skip as a failure.
    """
    if not re.fullmatch(r"[\w.-]+=[\w.]+", package):
        raise ValueError(f"{package!r} is not a pinned package. Write it as NAME=VERSION.")
    folder = CACHE / "conda" / package.replace("=", "-")
    folder.mkdir(parents=True, exist_ok=True)
    prefix, installed = folder / "prefix", folder / "installed"
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not installed.exists():
            _install(package, prefix)
            installed.touch()
    path = prefix / "bin" / name
    if not path.exists():
        raise FileNotFoundError(f"The package {package} has no program {name!r} in {path.parent}.")
    return path


def _install(package: str, prefix: Path) -> None:
    if not shutil.which("micromamba"):
        pytest.skip(f"This test needs {package} from conda-forge. Install micromamba to run it.")
    # An interrupted installation may have left part of the package.
    shutil.rmtree(prefix, ignore_errors=True)
    create = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix)]
    source = ["--override-channels", "--channel", "conda-forge", package]
    done = subprocess.run(
        [*create, *source], capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S, check=False
    )
    if done.returncode:
        raise RuntimeError(f"micromamba could not install {package}:\n{done.stdout}{done.stderr}")
