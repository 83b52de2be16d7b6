"""Downloads the tests that come in the source package of an installed library."""

import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path

from tests.support.brokers import ROOT


def folder_of_tests(package):
    return ROOT / "var" / "sources" / f"{package}-{version(package)}" / "tests"


def download_tests(package):
    """Fill `folder_of_tests`, unless it exists. An interrupted download leaves nothing there."""
    if (folder := folder_of_tests(package)).exists():
        return
    folder.parent.mkdir(parents=True, exist_ok=True)
    name, pinned = folder.parent.name, f"{package}=={version(package)}"
    with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest", scratch]
        subprocess.run([*pip, "--no-binary", package, pinned], check=True)
        unpack = ["tar", "--no-same-owner", "-xf", f"{name}.tar.gz", f"{name}/tests"]
        subprocess.run(unpack, cwd=scratch, check=True)
        Path(scratch, name, "tests").rename(folder)
