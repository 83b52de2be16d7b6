"""This module summarises and formats figures."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence


def percentiles_ms(seconds: Iterable[float]) -> dict[str, float]:
    """Return the "p50_ms" and "p99_ms" of latencies."""
    ascending = sorted(seconds)
    return {f"p{p}_ms": ascending[len(ascending) * p // 100] * 1e3 for p in (50, 99)}


def listed(figures: Mapping[str, float]) -> str:
    """Format figures as one line."""
    return "; ".join(f"{name} {figure(value)}" for name, value in figures.items())


def figure(value: float) -> str:
    """Format a number with at least three significant digits, and separate its thousands."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def failure(error: Exception) -> str:
    """Say in one line why there is no figure."""
    if isinstance(error, TimeoutError):
        return "timed out"
    return "failed: " + " ".join((str(error) or repr(error)).split())[:300]


def aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the lines of a table. The first column is aligned left, and the others right."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join([name.ljust(widths[0]), *map(str.rjust, cells, widths[1:])]).rstrip()
        for name, *cells in rows
    ]
