"""Numbers as people read them."""

from __future__ import annotations


def counted(number: int, noun: str) -> str:
    """Of a regular noun: 1 record, 3 records."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def size_text(size_bytes: float) -> str:
    """Bytes for people, with three significant digits: "1.50 MiB"."""
    size = float(size_bytes)
    for unit in ("B", "KiB", "MiB", "GiB", "TiB"):
        if size < 1_000 or unit == "TiB":
            break
        size /= 1_024
    digits = 0 if unit == "B" or size >= 100 else 1 if size >= 10 else 2
    return f"{size:.{digits}f} {unit}"


def duration_text(duration_ms: float) -> str:
    """How long something lasts, for people: 0, 850 ms, 12.3 s, 4.0 min, 2.5 h, 3.1 d."""
    if duration_ms == 0:
        return "0"
    if duration_ms < 1_000:
        return f"{duration_ms:.0f} ms"
    for limit_ms, unit_ms, unit in (
        (60_000, 1_000, "s"),
        (3_600_000, 60_000, "min"),
        (172_800_000, 3_600_000, "h"),
    ):
        if duration_ms < limit_ms:
            return f"{duration_ms / unit_ms:.1f} {unit}"
    return f"{duration_ms / 86_400_000:.1f} d"
