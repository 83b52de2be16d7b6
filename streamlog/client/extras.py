"""Checks for optional packages, and says how to install one that is missing."""

from __future__ import annotations

from importlib.util import find_spec


def require_extra(extra: str, *packages: str) -> None:
    """Raise ModuleNotFoundError with the install command if one of the packages is missing."""
    extras = "all,spark" if extra == "spark" else "all"  # `all` includes every other extra.
    for package in packages:
        if find_spec(package) is None:
            raise ModuleNotFoundError(
                f"{package} is not installed. It is in the extra `{extra}`. In a clone of streamlog,"
                f" run: pip install '.[{extras}]'",
                name=package,
            )
