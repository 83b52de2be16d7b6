"""Sets up the templates, and the filters that format numbers, times and URLs."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Final
from urllib.parse import urlencode

import jinja2

from streamlog.model.text import format_count, format_duration, format_size, printable
from streamlog.model.version import SOFTWARE
from streamlog.tools.console import values

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def url(path: str, /, **fields: object) -> str:
    """Return a URL with the path, and with the non-empty fields as its query string.

    Names, such as a topic's, go into the query rather than the path, because any text is safe there.
    """
    query = urlencode({name: value for name, value in fields.items() if value not in (None, "")})
    return f"{path}?{query}" if query else path


def compact_number_text(number: float) -> str:
    """Format a number in few characters, such as 0.4, 12, 1,234, 12.3k or 4.5M."""
    for unit, letter, threshold in ((1e9, "G", 1e9), (1e6, "M", 1e6), (1e3, "k", 1e4)):
        if number >= threshold:
            return f"{number / unit:.1f}".removesuffix(".0") + letter
    return f"{number:.1f}".removesuffix(".0") if number < 10 else f"{number:,.0f}"


def seconds_text(seconds: float) -> str:
    """Format a duration that is given in seconds."""
    return format_duration(seconds * 1_000)


def timestamp_text(unix_ms: int, timespec: str = "seconds") -> str:
    """Format Unix milliseconds as a UTC time, or as "@NUMBER" if they are out of range for a date."""
    try:
        utc_time = EPOCH + timedelta(milliseconds=unix_ms)
    except OverflowError:
        return f"@{unix_ms}"
    return utc_time.isoformat(" ", timespec).removesuffix("+00:00")


def _with_dash_for_missing(formatter: Callable[..., str]) -> Callable[..., str]:
    """Wrap a formatter so that it returns a dash for a missing value."""

    def written(value: Any, *arguments: Any) -> str:
        is_missing = value is None or isinstance(value, jinja2.Undefined)
        return "–" if is_missing else formatter(value, *arguments)

    return written


def _escape_invisible(value: object) -> object:
    """Replace the invisible characters of a value by escapes. Jinja calls this for each printed value.

    A value that is already HTML passes unchanged. So a template applies the filter `e` where the exact
    text must be kept: in a form field, which is sent back, and in text that has several lines.
    """
    return value if hasattr(value, "__html__") else printable(str(value))


TEMPLATES: Final = jinja2.Environment(
    loader=jinja2.PackageLoader("streamlog.tools.console"),
    autoescape=True,
    finalize=_escape_invisible,
    auto_reload=False,
    trim_blocks=True,
    lstrip_blocks=True,
)
TEMPLATES.globals.update(values=values, software=SOFTWARE)
TEMPLATES.filters.update(
    number=_with_dash_for_missing("{:,}".format),
    compact=_with_dash_for_missing(compact_number_text),
    counted=partial(format_count, grouped=True),
    size=_with_dash_for_missing(format_size),
    duration=_with_dash_for_missing(format_duration),
    seconds=_with_dash_for_missing(seconds_text),
    moment=_with_dash_for_missing(timestamp_text),
)
