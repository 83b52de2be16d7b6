"""Lists the languages of `examples/clients`, the tools that each needs, and how to get them.

python -m contract.toolchains [--install]
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

FOLDER: Final = Path(__file__).parents[1] / "examples" / "clients"
PROBE_SECONDS_MAX: Final = 60.0
INSTALL_SECONDS_MAX: Final = 240.0
USUAL_PLACES: Final = (
    "/usr/local/go/bin",
    "/usr/lib/go/bin",
    str(Path.home() / ".cargo" / "bin"),
    "/usr/local/bin",
)
"""Some installers put their tools in these folders, which are not on the PATH."""


@dataclass(frozen=True, slots=True)
class Tool:
    """A tool is a program or library that a build needs."""

    name: str
    how: str
    """The instructions for installing it on Debian."""
    probe: tuple[str, ...] = ()
    """This command succeeds if the tool is installed. By default, `name` must be on the PATH."""
    package: str = ""
    """The name of Debian's package. It is empty if Debian has no version that is new enough."""

    def is_there(self) -> bool:
        """Return whether the tool is installed."""
        if not self.probe:
            return shutil.which(self.name, path=search_path()) is not None
        try:
            done = subprocess.run(
                self.probe,
                env=os.environ | {"PATH": search_path()},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=PROBE_SECONDS_MAX,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired):
            return False
        return done.returncode == 0


@dataclass(frozen=True, slots=True)
class Language:
    """A language has a client in a folder of `examples/clients`."""

    name: str
    title: str
    tools: tuple[Tool, ...]

    @property
    def folder(self) -> Path:
        """The folder that holds the client."""
        return FOLDER / self.name

    @property
    def written(self) -> bool:
        """Whether the client exists."""
        return (self.folder / "build.sh").exists()

    def missing(self) -> list[Tool]:
        """Return the tools that are not installed."""
        return [tool for tool in self.tools if not tool.is_there()]


def header(name: str, package: str) -> Tool:
    """Describe a C++ library, which is found by one of its headers."""
    probe = ("g++", "-std=c++17", "-fsyntax-only", "-include", name, "-x", "c++", "/dev/null")
    return Tool(f"<{name}>", f"apt-get install {package}", probe, package)


def packaged(name: str, package: str, why: str = "") -> Tool:
    """Describe a program that Debian has a package for."""
    return Tool(name, f"apt-get install {package}{why}", package=package)


GO: Final = Tool("go", "1.24 or newer: apt-get install golang, or the Go project's archive")
NODE_PROBE: Final = ("node", "-e", "process.exit(require('node:zlib').crc32 ? 0 : 1)")
NPM: Final = Tool("npm", "comes with node, or apt-get install npm")
CARGO_PROBE: Final = ("sh", "-c", "rustc -V | awk '{split($2, v, \".\"); exit v[2] < 88}'")

LANGUAGES: Final = (
    Language("python", "Python", ()),
    Language("go", "Go", (GO,)),
    Language(
        "java",
        "Java",
        (
            packaged("javac", "openjdk-17-jdk-headless"),
            packaged("mvn", "maven"),
        ),
    ),
    Language(
        "node", "Node", (Tool("node", "20.15 or newer: apt-get install nodejs", NODE_PROBE), NPM)
    ),
    Language(
        "rust",
        "Rust",
        (
            Tool("cargo", "1.88 or newer: rustup", CARGO_PROBE),
            packaged("cc", "gcc", ", for the zstd that comes with its crate"),
        ),
    ),
    Language(
        "cpp",
        "C++",
        (
            packaged("g++", "g++"),
            packaged("cmake", "cmake"),
            packaged("pkg-config", "pkg-config"),
            packaged("protoc", "protobuf-compiler"),
            packaged("grpc_cpp_plugin", "protobuf-compiler-grpc"),
            header("grpcpp/grpcpp.h", "libgrpc++-dev"),
            header("zlib.h", "zlib1g-dev"),
            header("zstd.h", "libzstd-dev"),
        ),
    ),
)  # fmt: skip

OTHERS: Final = (Language("buf", "buf, which lints proto/ (npm has it)", (NPM,)),)
"""`make test-clients` also needs these tools, which do not build a client."""


def search_path() -> str:
    """Return the PATH, extended by the folders that the languages' installers use."""
    return os.pathsep.join([os.environ.get("PATH", os.defpath), *USUAL_PLACES])


def report(languages: Sequence[Language]) -> tuple[list[str], bool]:
    """Return the lines of a report, and whether all tools are installed."""
    lines, complete = [], True
    for language in languages:
        missing = language.missing()
        complete = complete and not missing
        lines.append(f"{language.title}: {'missing' if missing else 'ready'}")
        lines += [f"  {tool.name}: {tool.how}" for tool in missing]
    return lines, complete


def install(languages: Sequence[Language]) -> None:
    """Install the missing tools that Debian has, and report those that remain missing."""
    packages = dict.fromkeys(
        tool.package for language in languages for tool in language.missing() if tool.package
    )
    if not packages:
        return
    for command in (["apt-get", "update"], ["apt-get", "install", "--yes", *packages]):
        try:
            done = subprocess.run(
                command,
                env=os.environ | {"DEBIAN_FRONTEND": "noninteractive"},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=INSTALL_SECONDS_MAX,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            sys.stderr.write(f"{' '.join(command)}: {error}\n")
            return
        if done.returncode:
            sys.stderr.write(f"{' '.join(command)} failed: {done.stderr.strip()}\n")


def main() -> int:
    """Print the missing tools, and return 1 if there are any."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--install", action="store_true", help="first install what Debian has (as root)"
    )
    if parser.parse_args().install:
        install([*LANGUAGES, *OTHERS])
    lines, complete = report([*LANGUAGES, *OTHERS])
    sys.stdout.write("\n".join(lines) + "\n")
    return 0 if complete else 1


if __name__ == "__main__":
    sys.exit(main())
