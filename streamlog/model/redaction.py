"""Removes passwords from the URLs and connection strings in a text.

Call `redact_urls` on any text that a user supplied before it is logged, audited, put into an error
message or shown to another user. To shorten such a text, use `redact_and_truncate`, because a URL that was
cut in the middle of its password can no longer be recognized.
"""

from __future__ import annotations

import re
from typing import Final

REDACTED: Final = "[redacted]"
"""The text that replaces a secret."""

_URL_AFTER_SCHEME: Final = re.compile(r'(://|:\\/\\/)((?>(?!://|:\\/\\/)(?:\\\S|[^\s"]))++)')
"""Matches a URL from "://" to its end or to the next URL. JSON may escape the slashes."""
_AUTHORITY: Final = re.compile(r"[^/?#]*")
_HOST_AND_PORT: Final = re.compile(r"(?:\[[^\]]*\]|[^:]*)(?::[0-9]{1,5})?\\?")
_LOGIN_WITH_SPACES: Final = re.compile(
    r"""://[^\s:/@"\[]*+:
    (?P<password>(?>(?!://)[^\s@"])++\ (?>(?!://)[^\n@"])*+)
    (?>@(?>(?!://)[^\s@"/])*+(?=@))*+
    (?=@(?P<host>[\w.-]*+)(?P<port>:[0-9]++)?(?P<path>/)?)""",
    re.VERBOSE,
)
_PORT: Final = re.compile(r"[0-9]{1,5}\b")
_PASSWORD_SPACES_MAX: Final = 2
"""The most spaces that a URL's password may have if the host after it looks like an e-mail domain.

With more spaces, the text is taken for a sentence with a URL and an e-mail address, and is not
redacted.
"""
_ORACLE_LOGIN: Final = re.compile(
    r"""(jdbc:oracle:\w{1,10}:)[^\s/@:]{1,130}+/
    (?:\\?"[^"\n]{0,1024}+"|\\?"[^"\n@]{0,1024}+|(?:(?!jdbc:oracle:)[^\s"])*)(?=@)""",
    re.IGNORECASE | re.VERBOSE,
)
_WORD: Final = re.compile(r'(?>\\\S|[^\s"])++')
_GO_DSN_ADDRESS: Final = re.compile(r"@(?:(?:tcp[46]?|unix)?\(|/(?!/))")
"""Matches the end of the login in a DSN of Go's MySQL driver, such as `user:password@tcp(host)/db`."""
_SECRET_NAME: Final = re.compile(
    r"""(?:password|passwd|passphrase|secret|token|credentials?|authorization
    |(?:api|access|private|secret)[_. -]?key|(?<![a-z])(?:pwd|pass))\Z""",
    re.IGNORECASE | re.VERBOSE,
)
_SECRET_PARAMETER: Final = re.compile(
    r"""(
        [?&;](?:[\w.-]{0,40}(?:password|passwd|secret|token|signature|api[_-]?key)|pwd|pass|sig|key)=
    )[^\s&"]+""",
    re.IGNORECASE | re.VERBOSE,
)
_PASSWORD_KEYWORD: Final = re.compile(
    r"""((?<![\w.?&;-])(?:ssl)?password\ *=\ *)(?:'(?>\\.|[^'\\])*+'?|(?>\\.|[^\s"])++)""",
    re.IGNORECASE | re.VERBOSE,
)


def redact_urls(text: str) -> str:
    """Return the text with every secret in a URL or a connection string replaced by "[redacted]".

    These secrets are replaced:

    - The login before the host: `https://ann:secret@host/` becomes `https://[redacted]@host/`.
      The user name is removed too, because many services put a token there.
    - The login in `jdbc:oracle:thin:ann/secret@host`, and the password in `ann:secret@tcp(host)/db`.
    - The value of a query parameter that is named like a secret, such as `?password=` or `&token=`.
    - The password in a PostgreSQL connection string, such as `host=db password='a secret'`.

    The URLs need not be valid, since error messages quote the invalid ones. The function takes
    linear time, and applying it twice gives the same result as applying it once.
    """
    if "@" in text:
        text = _LOGIN_WITH_SPACES.sub(_redact_url_password_containing_spaces, text)
        text = _URL_AFTER_SCHEME.sub(_redact_url_login, text)
        text = _ORACLE_LOGIN.sub(rf"\1{REDACTED}", text)
        if _GO_DSN_ADDRESS.search(text):
            text = _WORD.sub(_redact_go_dsn_password, text)
    if "=" in text:
        text = _SECRET_PARAMETER.sub(rf"\1{REDACTED}", text)
        text = _PASSWORD_KEYWORD.sub(rf"\1{REDACTED}", text)
    return text


def redact_and_truncate(text: str, characters_max: int) -> str:
    """Return the first `characters_max` characters of the text, with secrets redacted.

    A secret that the cut divides is redacted too.
    """
    kept_text = text[:characters_max]
    # A login is recognized by its end, so an end that was cut off is put back for the moment.
    restored_login_end = "@" if text.find("@", characters_max) >= 0 else ""
    dsn_address_matches = _GO_DSN_ADDRESS.finditer(text, max(0, characters_max - len("@unix(")))
    if any(dsn_address_match.end() > characters_max for dsn_address_match in dsn_address_matches):
        restored_login_end = "@tcp("
    return redact_urls(kept_text + restored_login_end).removesuffix(restored_login_end)[
        :characters_max
    ]


def is_secret_name(name: str) -> bool:
    """Return whether a name, such as `db.password` or `apiKey`, says that its value is a secret."""
    return _SECRET_NAME.search(name) is not None


def _redact_url_password_containing_spaces(login_match: re.Match[str]) -> str:
    """Return the replacement for a matched `://user:password@host` whose password contains spaces.

    The match is returned unchanged if it looks like a URL followed by an e-mail address instead.
    """
    password = login_match["password"]
    if _PORT.match(password):
        is_login = bool(login_match["path"]) and "/" not in password
    else:
        may_be_email_address = "." in login_match["host"] and not (
            login_match["port"] or login_match["path"]
        )
        is_login = not may_be_email_address or password.count(" ") <= _PASSWORD_SPACES_MAX
    return f"://{REDACTED}" if is_login else login_match[0]


def _redact_go_dsn_password(word_match: re.Match[str]) -> str:
    user, _, text_after_user = word_match[0].partition(":")
    password_end = max(
        (address.start() for address in _GO_DSN_ADDRESS.finditer(text_after_user)), default=0
    )
    is_url = text_after_user.startswith(("//", "\\/\\/")) or user.endswith("jdbc")
    if not password_end or is_url or text_after_user.endswith(REDACTED, 0, password_end):
        return word_match[0]
    return f"{user}:{REDACTED}{text_after_user[password_end:]}"


def _redact_url_login(url_match: re.Match[str]) -> str:
    separator, text_after_scheme = url_match.groups()
    authority = _AUTHORITY.findall(text_after_scheme[: text_after_scheme.rfind("@") + 1])[0]
    if not authority or ("@" not in authority and _HOST_AND_PORT.fullmatch(authority)):
        return url_match[0]  # Any "@" belongs to the path or the query.
    if authority == "USER@":
        return url_match[0]  # This is how messages describe the form of a URL.
    # People forget to escape "@", "/", "?" and "#" in a password, so it may reach to the last "@".
    login_end = text_after_scheme.rfind("@") if ":" in authority else authority.rfind("@")
    return f"{separator}{REDACTED}{text_after_scheme[login_end:]}"
