"""Defines the limits of an erasure, which permanently removes a topic's records with given keys.

The client and the node both check these limits.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

KEYS_MAX: Final = 1_000
"""The most keys in one erasure. Every partition of the topic stores a digest of each."""
KEY_BYTES_MAX: Final = 512 << 10
"""The largest total size of the keys in one erasure."""
REFERENCE_LENGTH_MAX: Final = 200
_RECOGNIZABLE_KEY_BYTES_MIN: Final = 6
"""The shortest record key that is searched for inside the user's reference text for an erasure.

That text must not reveal an erased key, but a shorter key, such as 12, may occur in it by chance.
"""


def why_reference_is_invalid(reference: str, keys: Sequence[bytes]) -> str | None:
    """Return why the user's `reference` text for an erasure is invalid, or None if it is valid.

    The reference appears in the erasure's report, so it must be one short line that reveals none of the
    erased record keys. The result never quotes a key either.
    """
    if len(reference) > REFERENCE_LENGTH_MAX or not reference.isprintable():
        return (
            f"the reference must be one line of at most {REFERENCE_LENGTH_MAX} printable characters"
        )
    encoded_reference = reference.encode()
    if encoded_reference and any(
        key == encoded_reference
        or (len(key) >= _RECOGNIZABLE_KEY_BYTES_MIN and key in encoded_reference)
        for key in keys
    ):
        return "the reference contains one of the keys, which the report must not reveal"
    return None


def why_keys_are_invalid(keys: Sequence[bytes]) -> str | None:
    """Return why one erasure cannot take these record keys, or None. The text never quotes a key.

    There must be at least one key, and their number and total size are limited.
    """
    if not 1 <= len(keys) <= KEYS_MAX:
        return f"{len(keys):,} keys were given, but one erasure takes 1 to {KEYS_MAX:,}"
    if (size_bytes := sum(map(len, keys))) > KEY_BYTES_MAX:
        return (
            f"the keys have {size_bytes:,} bytes in total, but one erasure takes at most"
            f" {KEY_BYTES_MAX:,}"
        )
    return None
