"""How figures are summed up and shown."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence


def percentiles_ms(seconds: Iterable[float]) -> dict[str, float]:
    """The "p50_ms" and "p99_ms" of latencies."""
    ascending = sorted(seconds)
    return {f"p{p}_ms": ascending[len(ascending) * p // 100] * 1e3 for p in (50, 99)}


def listed(figures: Mapping[str, float]) -> str:
    """In one line."""
    return "; ".join(f"{name} {figure(value)}" for name, value in figures.items())


def figure(value: float) -> str:
    """Three significant digits, thousands separated."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def failure(error: Exception) -> str:
    """Why there is no figure, in one line."""
    if isinstance(error, TimeoutError):
        return "timed out"
    return "failed: " + " ".join((str(error) or repr(error)).split())[:300]


def aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """The lines of a table: the first column to the left, the others to the right."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join([name.ljust(widths[0]), *map(str.rjust, cells, widths[1:])]).rstrip()
        for name, *cells in rows
    ]
