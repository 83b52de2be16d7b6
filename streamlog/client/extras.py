"""Packages that only some features need, and what to say when one is not installed."""

from __future__ import annotations

from importlib.util import find_spec


def require_extra(extra: str, *packages: str) -> None:
    """Raises ModuleNotFoundError, which says what to install, unless these packages are there."""
    extras = "all,spark" if extra == "spark" else "all"  # `all` includes every other extra.
    for package in packages:
        if find_spec(package) is None:
            raise ModuleNotFoundError(
                f"{package} is not installed. In a clone of streamlog, run: pip install '.[{extras}]'",
                name=package,
            )
