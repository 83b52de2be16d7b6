"""Builds and checks the files of a release, for `make release`. It publishes and tags nothing.

The files appear in dist/VERSION only after every check has passed. docs/internals/releasing.md
describes them.
"""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]
BIN: Final = Path(sys.executable).parent
LAST_UNTAGGED_RELEASE: Final = "f8101eb9"
SBOM_TOOL: Final = "cyclonedx-bom==7.5.0"
UPGRADE_TEST: Final = (
    "tests/integration/test_rolling_upgrade.py::test_upgrade_from_the_previous_release"
)
VERSION_PLACES: Final = (
    ("streamlog/model/version.py", r'^VERSION = "(.+)"'),
    ("deploy/chart/Chart.yaml", r"^version: (.+)"),
    ("deploy/chart/Chart.yaml", r"^appVersion: (.+)"),
    ("CHANGELOG.md", r"^These are the notes for version ([\d.]*\d)"),
    ("docs/operators/upgrade.md", r"^\| The software \| ([\d.]*\d)"),
)


class ReleaseRefused(Exception):
    """The checkout or the machine is not fit for a release."""


def agreed_version(root: Path) -> str:
    """Return the version in pyproject.toml. Raises ReleaseRefused if another file differs."""
    version: str = tomllib.loads((root / "pyproject.toml").read_text())["project"]["version"]
    if not re.fullmatch(r"\d+\.\d+\.\d+", version):
        raise ReleaseRefused(f"The version {version!r} must have three numbers, such as 1.2.0.")
    for file, pattern in VERSION_PLACES:
        found = re.search(pattern, (root / file).read_text(), re.MULTILINE)
        if not found or found[1] != version:
            stated = repr(found[0]) if found else f"no line that matches {pattern}"
            raise ReleaseRefused(f"pyproject.toml has version {version}, but {file} has {stated}.")
    return version


def check_commit(root: Path, version: str) -> None:
    """Raise ReleaseRefused unless the files are those of a commit that may have this version."""
    if changes := _git(root, "status", "--short"):
        raise ReleaseRefused("\n".join(["Commit or remove these changes first:", *changes]))
    tag = f"v{version}"
    if _git(root, "tag", "--list", tag) != _git(root, "tag", "--points-at=HEAD", "--list", tag):
        raise ReleaseRefused(f"Another commit has the tag {tag}. Raise the version.")


def previous_release(root: Path) -> str:
    """Return the tag of the highest version among the commits before this one."""
    tags = _git(root, "tag", "--merged=HEAD", "--no-contains=HEAD", "--sort=-version:refname")
    return next((tag for tag in tags if re.fullmatch(r"v[\d.]+", tag)), LAST_UNTAGGED_RELEASE)


def release_notes(root: Path) -> str:
    """Return CHANGELOG.md without its links into the repository, which would lead nowhere."""
    return re.sub(r"\[([^\]]+)\]\((?!#|https?:)[^)]+\)", r"\1", (root / "CHANGELOG.md").read_text())


def _git(root: Path, *arguments: str) -> list[str]:
    return subprocess.check_output(["git", *arguments], cwd=root, text=True).splitlines()


def _run(*command: str | Path, **variables: str) -> None:
    subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=True)


def _helm() -> Path:
    if installed := shutil.which("helm"):
        return Path(installed)
    if not shutil.which("micromamba"):
        raise ReleaseRefused("Packaging the chart needs Helm. Install helm or micromamba.")
    from tests.support.conda import program
    from tests.support.deployment.kubernetes import HELM

    return program(HELM, "helm")


def _install(wheels: Path, environment: Path) -> None:
    """Install the compiled wheel for this machine, with the extras that the image has."""
    pattern = f"*-cp3{sys.version_info.minor}-*_{os.uname().machine}.whl"
    wheel = next(wheels.glob(pattern), None)
    if wheel is None:
        raise ReleaseRefused(f"No wheel {pattern} was built. Install a C compiler.")
    _run(BIN / "uv", "venv", "--quiet", "--python", sys.executable, environment)
    _run(BIN / "uv", "pip", "install", "--quiet", "--python", environment, f"{wheel}[all]")
    printed = subprocess.check_output([environment / "bin/streamlog", "version"], text=True)
    if "codec: on" not in printed:
        raise ReleaseRefused(f"The compiled codec of {wheel.name} does not load:\n{printed}")


def _build(version: str, out: Path, environment: Path) -> None:
    helm = _helm()
    print("Packaging the chart.", flush=True)
    _run(helm, "package", "deploy/chart", "--destination", out)
    chart = out / f"streamlog-{version}.tgz"
    _run(helm, "lint", "--quiet", "--strict", chart, "--set=image.repository=streamlog")

    print("Building the source package and the wheels.", flush=True)
    _run("deploy/wheels.sh", BIN, out)
    (out / ".gitignore").unlink(missing_ok=True)  # uv leaves it there.

    print("Installing a wheel, and writing the SBOM.", flush=True)
    _install(out, environment)
    tool = (BIN / "uv", "tool", "run", "--quiet", "--python", sys.executable, "--from", SBOM_TOOL)
    sbom = out / f"streamlog-{version}.cdx.json"
    options = ("--pyproject=pyproject.toml", "--output-reproducible", f"--output-file={sbom}")
    _run(*tool, "cyclonedx-py", "environment", *options, environment)

    print(f"Upgrading three nodes from {previous_release(ROOT)} to that wheel.", flush=True)
    (entry,) = environment.glob("lib/*/site-packages/streamlog/cli/entry.py")
    _run(BIN / "pytest", UPGRADE_TEST, RELEASE_ENTRY=str(entry), FORBID_SKIPS="1")

    (out / "RELEASE-NOTES.md").write_text(release_notes(ROOT))
    sums = [
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n"
        for file in sorted(out.iterdir())
    ]
    (out / "SHA256SUMS").write_text("".join(sums))


def main() -> None:
    """Build the release, and replace an earlier build of the same version."""
    version = agreed_version(ROOT)
    check_commit(ROOT, version)
    target = ROOT / "dist" / version
    target.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".building-", dir=target.parent) as scratch:
        out = Path(scratch, "out")
        _build(version, out, Path(scratch, "environment"))
        shutil.rmtree(target, ignore_errors=True)
        out.rename(target)
    print(f"The release is in dist/{version}. Nothing was tagged or published.")


if __name__ == "__main__":
    try:
        main()
    except ReleaseRefused as error:
        sys.exit(f"error: {error}")
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: this step of the release failed: {shlex.join(map(str, error.cmd))}")
    except KeyboardInterrupt:
        sys.exit(130)
