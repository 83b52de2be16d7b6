"""Packages that only some features need, and what to say when one is not installed."""

from __future__ import annotations

from importlib.util import find_spec

_OF_THE_LIBRARY = ("arrow", "spark")
"""Applications install these alone. The extra `all` has what the commands need."""


def require_extra(extra: str, *packages: str) -> None:
    """Raises ModuleNotFoundError, which says what to install, unless these packages are there."""
    extra = extra if extra in _OF_THE_LIBRARY else "all"
    for package in packages:
        if find_spec(package) is None:
            raise ModuleNotFoundError(
                f"{package} is not installed. In a clone of streamlog, run: pip install '.[{extra}]'",
                name=package,
            )
