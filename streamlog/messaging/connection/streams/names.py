"""Converts the key of a stream to the name of its topic.

In the default virtual host, a key that is a valid name for a user's topic is that name. Any other
key becomes `redis.VHOST.KEY`, in which a colon is written as a dot, an underscore is doubled, and
other special bytes are an underscore and two hexadecimal digits.

Invariant: no two keys have the same topic, and no key names an internal topic or that of a queue.
"""

from __future__ import annotations

import re
from typing import Final

from streamlog.cluster.metadata.checks import TOPIC_NAME_CHARACTERS_MAX
from streamlog.model.internal_topics import INTERNAL_PREFIX
from streamlog.model.messaging.names import DEFAULT_VHOST, STORED_PREFIX, stored_name

ESCAPED_PREFIX: Final = "redis."
_RESERVED_TOPIC_PREFIXES: Final = (ESCAPED_PREFIX, STORED_PREFIX, INTERNAL_PREFIX, ".")
_VALID_TOPIC_NAME_PATTERN: Final = re.compile(r"[a-zA-Z0-9._-]+")
_ESCAPES: Final = {
    **{byte: f"_{byte:02x}" for byte in range(256) if not re.match(r"[a-zA-Z0-9-]", chr(byte))},
    ord(":"): ".",
    ord("_"): "__",
}


def stream_topic_name(vhost: str, key: bytes) -> str:
    """Return the name of a stream's topic. For a very long key, the result is too long to be valid."""
    key_text = key[: TOPIC_NAME_CHARACTERS_MAX + 1].decode("latin-1")
    if (
        vhost == DEFAULT_VHOST
        and _VALID_TOPIC_NAME_PATTERN.fullmatch(key_text)
        and not key_text.startswith(_RESERVED_TOPIC_PREFIXES)
    ):
        return key_text
    return _escaped_prefix(vhost) + key_text.translate(_ESCAPES)


def _escaped_prefix(vhost: str) -> str:
    return ESCAPED_PREFIX + stored_name(vhost, "").removeprefix(STORED_PREFIX)
