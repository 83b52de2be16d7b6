"""Imports an extension module, if it was built and is not switched off.

Invariant: a build is used only if it was made from the sources next to it.
"""

from __future__ import annotations

import os
from binascii import crc32
from importlib import import_module
from pathlib import Path
from typing import Any, Final

DISABLE_VARIABLE: Final = "STREAMLOG_NO_EXTENSIONS"


def load_extension(module_name: str, folder: Path) -> tuple[Any, str]:
    """Import a C extension, and return (module, ""), or (None, the reason why it cannot be used).

    `folder` holds the extension's C sources. A build that was made from other sources is not used.
    """
    if os.environ.get(DISABLE_VARIABLE, "") not in ("", "0"):
        return None, f"{DISABLE_VARIABLE} is set"
    try:
        module = import_module(module_name)
    except ModuleNotFoundError:
        return None, "not built; install again with a C compiler and Python's headers"
    except ImportError as error:
        return None, f"the build does not load: {error}; install again"
    # hatch_build.py computes the same checksum. A bundled application has no sources.
    sources = b"".join(path.read_bytes() for path in sorted(folder.glob("*.[ch]")))
    if sources and str(crc32(sources)) != module.SOURCE_CHECKSUM:
        return None, "the C source has changed since it was built; install again"
    return module, ""
