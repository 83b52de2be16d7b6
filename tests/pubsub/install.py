"""Downloads the system tests of the installed client, before the suite loses the network."""

import subprocess
import sys
import tarfile
import tempfile
from importlib.metadata import version
from pathlib import Path

from tests.support.brokers import ROOT

PACKAGE = "google_cloud_pubsub"
VERSION = version(PACKAGE)
SYSTEM_TESTS = ROOT / "var" / "pubsub" / VERSION / "system.py"


def download():
    with tempfile.TemporaryDirectory() as scratch:
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest", scratch]
        subprocess.run([*pip, "--no-binary", PACKAGE, f"{PACKAGE}=={VERSION}"], check=True)
        with tarfile.open(Path(scratch, f"{PACKAGE}-{VERSION}.tar.gz")) as archive:
            file = archive.extractfile(f"{PACKAGE}-{VERSION}/tests/system.py")
            assert file
            SYSTEM_TESTS.parent.mkdir(parents=True, exist_ok=True)
            SYSTEM_TESTS.write_bytes(file.read())


if __name__ == "__main__" and not SYSTEM_TESTS.exists():
    download()
