"""Encodes the page tokens of lists sorted by name (AIP-158). A token is the last name in base64."""

from __future__ import annotations

import base64
import binascii

from streamlog.model.errors import Reason, StreamlogError


def encode_token(name: str) -> str:
    """Return the token of the page that begins after `name`."""
    return base64.urlsafe_b64encode(name.encode()).decode()


def decode_token(token: str, method_name: str) -> str | None:
    """Return the last name of the previous page from a page token, or None if the token is empty.

    Raises INVALID_REQUEST for an invalid token.
    """
    if not token:
        return None
    try:
        return base64.b64decode(token.encode(), b"-_", validate=True).decode()
    except (binascii.Error, ValueError) as error:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"page_token {token!r} was not returned by {method_name}",
        ) from error


def effective_page_size(requested_size: int, size_max: int) -> int:
    """Return the page size to use, which is `size_max` if `requested_size` is 0. Raises INVALID_REQUEST."""
    if requested_size > size_max:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"page_size is {requested_size}, it must be 0 to {size_max}",
            {
                "field": "page_size",
                "value": str(requested_size),
                "minimum": "0",
                "maximum": str(size_max),
            },
        )
    return requested_size or size_max
