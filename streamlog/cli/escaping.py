"""Escapes control characters in user data, so that a terminal does not interpret them."""

from __future__ import annotations

from streamlog.model.text import printable as printable  # noqa: PLC0414


def escape_multiline_text(text: str | bytes) -> str:
    """Escape the control characters in the text, except for newlines and tabs."""
    return printable(text, "\n\t")
