"""Searches stored bytes for a secret, also inside any zstd frames that they contain."""

import re
from contextlib import suppress

import zstandard

ZSTD_MAGIC = re.compile(re.escape(b"\x28\xb5\x2f\xfd"))
FRAME_BYTES_MAX = 1 << 20


def contains(content, *secrets):
    """Return whether any of the secrets is in the content, compressed or not."""
    texts = [content]
    for match in ZSTD_MAGIC.finditer(content):
        frame = content[match.start() : match.start() + FRAME_BYTES_MAX]
        with suppress(zstandard.ZstdError):
            texts.append(zstandard.ZstdDecompressor().decompressobj().decompress(frame))
    return any(secret in text for text in texts for secret in secrets)
