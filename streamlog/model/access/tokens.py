"""The limit on bearer tokens, on which the client and all listeners agree."""

from __future__ import annotations

from typing import Final

TOKEN_CHARACTERS_MAX: Final = 60_000
"""The longest JWT. It holds 1,000 GUIDs or 200 names of 200 characters, and still fits into the
64 KiB that a node accepts as the metadata of a gRPC call or as a Kafka login request."""
