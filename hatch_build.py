"""What a build does besides packing files. Whoever installs from source comes through here.

It compiles the C sources where it can (docs/reference/compiled-codec.md): into the wheel, or
beside the sources for an editable installation.

It puts all that the wheel installs into one package: `replication` and `consumer_groups`, which are
beside `streamlog` here, are below it there. Their names may be those of a user's own modules;
docs/adr/0018 has the alternatives.
"""

from __future__ import annotations

import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from binascii import crc32
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PLACES = {
    "streamlog": "streamlog",
    "replication": "streamlog/replication",
    "consumer_groups": "streamlog/consumer_groups",
}
MOVED = re.compile(
    r"(^\s*from (?=\S+ import\b)|DESCRIPTOR, ')(replication|consumer_groups)\b", re.MULTILINE
)
"""What names a module: an import, and in generated code the module of its classes."""
SOURCES = (
    "streamlog/client/_codec.c",
    "streamlog/extensions/_frames.c",
    "streamlog/extensions/_sieve.c",
    "streamlog/extensions/_wire.c",
)


def compile_codec(root: Path) -> bool:
    """Build the extension modules beside their sources, or say in one line why not."""
    why_not = next(filter(None, (_compile(root / source) for source in SOURCES)), "")
    if why_not:
        notice = f"streamlog: the compiled codec is left out, so clients and nodes will be slower: {why_not}"
        print(notice, file=sys.stderr)
    return not why_not


def _compile(source: Path) -> str:
    """Returns what stood in the way, if anything."""
    if (
        sys.implementation.name != "cpython"
        or os.name != "posix"
        or sysconfig.get_config_var("Py_GIL_DISABLED")
    ):
        return "it needs CPython with the GIL on a Unix system"
    suffix = sysconfig.get_config_var("EXT_SUFFIX")
    if sys.platform == "linux":  # _PYTHON_HOST_PLATFORM may name another machine.
        suffix = suffix.replace(platform.machine(), sysconfig.get_platform().partition("-")[2])
    # streamlog/extensions/loading.py computes the same checksum.
    checksum = crc32(b"".join(path.read_bytes() for path in sorted(source.parent.glob("*.[ch]"))))
    command = [
        *shlex.split(os.environ.get("CC") or "cc"),
        *("-O3", "-std=c11", "-fPIC", "-shared", "-DNDEBUG"),
        *(("-undefined", "dynamic_lookup") if sys.platform == "darwin" else ()),
        f"-I{sysconfig.get_path('include')}",
        f'-DSOURCE_CHECKSUM="{checksum}"',
        *shlex.split(os.environ.get("CFLAGS", "")),
    ]
    try:
        with tempfile.TemporaryDirectory(dir=source.parent) as folder:
            built = Path(folder, "built.so")
            subprocess.run([*command, source, "-o", built], capture_output=True, check=True)
            built.replace(source.with_suffix(suffix))  # Running programs keep the old file.
    except OSError as error:
        return f"{error.filename}: {error.strerror}"
    except subprocess.CalledProcessError as error:
        told = re.search(r"error: .*", error.stderr.decode(errors="replace"))
        return f"{command[0]}: {told.group() if told else f'exit code {error.returncode}'}"
    return ""


class OnePackage(BuildHookInterface[Any]):
    """Builds the wheel from a copy of the packages that has their new names."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Make the copy, and have it packed."""
        if version == "editable":
            compile_codec(Path(self.root))
            return
        self._copy = tempfile.TemporaryDirectory()
        copy = Path(self._copy.name)
        for package, place in PLACES.items():
            shutil.copytree(
                Path(self.root, package), copy / place, ignore=shutil.ignore_patterns("*.so")
            )
        for source in copy.rglob("*.py*"):
            if source.suffix in {".py", ".pyi"}:
                text = source.read_text(encoding="utf-8")
                source.write_text(MOVED.sub(r"\1streamlog.\2", text), encoding="utf-8")
        is_wanted = os.environ.get("STREAMLOG_NO_EXTENSIONS", "") in ("", "0")
        if is_wanted and compile_codec(copy):
            if sys.platform == "linux":  # It may be for another machine.
                python = f"cp{sysconfig.get_config_var('py_version_nodot')}"
                machine = sysconfig.get_platform().replace("-", "_")
                build_data["tag"] = f"{python}-{python}{sys.abiflags}-{machine}"
            else:
                build_data["infer_tag"] = True
            build_data["pure_python"] = False
        else:
            for built in copy.rglob("*.so"):  # One source may compile and the next one fail.
                built.unlink()
        build_data["force_include"][str(copy / "streamlog")] = "streamlog"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the copy."""
        if version != "editable":
            self._copy.cleanup()


if __name__ == "__main__":
    sys.exit(not compile_codec(Path(sys.argv[1])))
