"""Removes passwords from the URLs and connection strings in a text.

Call `redact_urls` on any text that a user supplied before it is logged, audited, put into an error
message or shown to another user. To shorten such a text, use `redacted_start`, because a URL that was
cut in the middle of its password can no longer be recognized.
"""

from __future__ import annotations

import re
from typing import Final

REDACTED: Final = "[redacted]"
"""The text that replaces a secret."""

_AFTER_SCHEME: Final = re.compile(r'(://|:\\/\\/)((?:(?!://|:\\/\\/)(?:\\\S|[^\s"]))++)')
"""Matches a URL from "://" to its end or to the next URL. JSON may escape the slashes."""
_AUTHORITY: Final = re.compile(r"[^/?#]*")
_HOST_AND_PORT: Final = re.compile(r"(?:\[[^\]]*\]|[^:]*)(?::[0-9]{1,5})?\\?")
_SECRET_PARAMETER: Final = re.compile(
    r"""(
        [?&;](?:[\w.-]{0,40}(?:password|passwd|secret|token|signature|api[_-]?key)|pwd|pass|sig|key)=
    )[^\s&"]+""",
    re.IGNORECASE | re.VERBOSE,
)
_PASSWORD_KEYWORD: Final = re.compile(
    r"""((?<![\w.?&;-])(?:ssl)?password\ *=\ *)(?:'(?:\\.|[^'\\])*+'?|(?:\\.|[^\s"])++)""",
    re.IGNORECASE | re.VERBOSE,
)


def redact_urls(text: str) -> str:
    """Return the text with every secret in a URL or a connection string replaced by "[redacted]".

    Three kinds of secrets are replaced:

    - The login before the host: `https://ann:secret@host/` becomes `https://[redacted]@host/`.
      The user name is removed too, because many services put a token there.
    - The value of a query parameter that is named like a secret, such as `?password=` or `&token=`.
    - The password in a PostgreSQL connection string, such as `host=db password='a secret'`.

    The URLs need not be valid, since error messages quote the invalid ones. The function takes
    linear time, and applying it twice gives the same result as applying it once.
    """
    if "@" in text:
        text = _AFTER_SCHEME.sub(_without_login, text)
    if "=" in text:
        text = _SECRET_PARAMETER.sub(rf"\1{REDACTED}", text)
        text = _PASSWORD_KEYWORD.sub(rf"\1{REDACTED}", text)
    return text


def redacted_start(text: str, characters_max: int) -> str:
    """Return the start of the text without secrets. The rest of a long text is not parsed."""
    start = text[:characters_max]
    if text.find("@", characters_max) < 0:
        return redact_urls(start)[:characters_max]
    return redact_urls(f"{start}@").removesuffix("@")[:characters_max]


def _without_login(url: re.Match[str]) -> str:
    separator, rest = url.groups()
    authority = _AUTHORITY.findall(rest[: rest.rfind("@") + 1])[0]
    if not authority or ("@" not in authority and _HOST_AND_PORT.fullmatch(authority)):
        return url[0]  # Any "@" belongs to the path or the query.
    if authority == "USER@":
        return url[0]  # This is how messages describe the form of a URL.
    # People forget to escape "@", "/", "?" and "#" in a password, so it may reach to the last "@".
    login_end = rest.rfind("@") if ":" in authority else authority.rfind("@")
    return f"{separator}{REDACTED}{rest[login_end:]}"
