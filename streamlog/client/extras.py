"""Packages that only some features need, and what to say when one is not installed."""

from __future__ import annotations

from importlib.util import find_spec


def require_extra(extra: str, *packages: str) -> None:
    """Raises ModuleNotFoundError, which says what to install, unless these packages are there."""
    for package in packages:
        if find_spec(package) is None:
            raise ModuleNotFoundError(
                f"{package} is not installed: pip install 'streamlog-platform[{extra}]'",
                name=package,
            )
