"""Whom a client trusts, and who it is."""

from __future__ import annotations

import os
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Self

from streamlog.client.arguments import check_text, is_text
from streamlog.model.access.scram import MECHANISMS, SHA_256
from streamlog.model.access.tokens import TOKEN_CHARACTERS_MAX

File = str | os.PathLike[str]
TokenFunction = Callable[[], str | Awaitable[str]]

FILES: Final = ("ca_file", "cert_file", "key_file", "password_file", "token_file")
PUBLIC: Final = ("tls", "user", "mechanism", *FILES)
"""What may stand in a variable or an option: no secret itself."""
_TOKEN: Final = re.compile(rf"[!-~]{{1,{TOKEN_CHARACTERS_MAX}}}")
_TRUTH: Final = {
    **dict.fromkeys(("true", "1", "yes", "on"), True),
    **dict.fromkeys(("false", "0", "no", "off"), False),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """TLS and the login of a client. Files are read when the client is made, and again when they
    change; one with a secret must not be readable by everybody.

    Args:
        ca_file: PEM certificates of the CAs that sign the nodes'; default: the system's.
        tls: Default: on when `ca_file` or `cert_file` is given. Without it, the client logs in at
            loopback addresses only.
        cert_file, key_file: PEM certificate and key, for a listener that asks for them.
        user: Who logs in by SCRAM, with `password` or `password_file`.
        mechanism: "SCRAM-SHA-256" or "SCRAM-SHA-512".
        token: An API key or a JWT; or a function that gets one, called at first and whenever a node
            refuses the last one. A plain function runs in a thread.
        token_file: Holds one.

    Raises TypeError, ValueError.
    """

    ca_file: File | None = None
    tls: bool | None = None
    cert_file: File | None = None
    key_file: File | None = None
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    password_file: File | None = None
    mechanism: str = SHA_256
    token: str | TokenFunction | None = field(default=None, repr=False)
    token_file: File | None = None

    def __post_init__(self) -> None:
        self._check_each()
        if self.tls is False and (self.ca_file or self.cert_file):
            raise ValueError("tls is off, but a ca_file or cert_file is given; leave one out")
        if (self.cert_file is None) != (self.key_file is None):
            raise ValueError("cert_file and key_file belong together; give both")
        names = ("password", "password_file", "token", "token_file")
        secrets = [name for name in names if getattr(self, name) is not None]
        if len(secrets) > 1:
            raise ValueError(f"{' and '.join(secrets)} are given; a client logs in with one")
        if self.user and not (self.password or self.password_file):
            raise ValueError(f"user {self.user!r} needs a password_file; a token needs no user")
        if not self.user and (self.password or self.password_file):
            raise ValueError(f"{secrets[0]} is given without a user; say whose it is")

    def _check_each(self) -> None:
        for name in FILES:
            path = getattr(self, name)
            if not isinstance(path, str | os.PathLike | None):
                raise TypeError(f"{name} is of type {type(path).__name__}; give a path")
            if path == "" or re.match(r"\s*-----BEGIN|slk_\w{40}|eyJ[\w-]+\.eyJ", str(path)):
                raise ValueError(f"{name} is no path; give that of a file, not its content")
        if not isinstance(self.tls, bool | None):
            raise TypeError(f"tls is {self.tls!r}; give True or False")
        check_text(user="" if self.user is None else self.user, mechanism=self.mechanism)
        if self.mechanism not in MECHANISMS:
            allowed = " and ".join(MECHANISMS)
            raise ValueError(f"mechanism is {self.mechanism!r}; allowed are {allowed}")
        if self.password is not None:
            checked_password("password", self.password)
        if self.token is not None and not callable(self.token):
            checked_token("token", self.token)

    @property
    def uses_tls(self) -> bool:
        """It is asked for, or implied."""
        return bool(self.tls or self.ca_file or self.cert_file)

    @classmethod
    def from_variables(cls, variables: Mapping[str, str]) -> Self:
        """What `variables` such as STREAMLOG_CA_FILE say; empty ones are absent. Raises ValueError."""
        names = {key: f"STREAMLOG_{key.upper()}" for key in PUBLIC}
        given = {key: variables[name] for key, name in names.items() if variables.get(name)}
        try:
            return cls(**arguments_of(given))
        except ValueError as error:
            raise ValueError(f"{error} (from {', '.join(names[key] for key in given)})") from None


def arguments_of(texts: Mapping[str, str]) -> dict[str, Any]:
    """For `Security`, of those texts that are meant for it. Raises ValueError."""
    given: dict[str, Any] = {key: texts[key] for key in PUBLIC if key in texts}
    if "tls" in given:
        if given["tls"].lower() not in _TRUTH:
            raise ValueError(f"tls is {given['tls']!r}; allowed are true and false")
        given["tls"] = _TRUTH[given["tls"].lower()]
    return given


def checked_password(name: str, value: object) -> str:
    """Raises TypeError, ValueError, which do not show it."""
    if not isinstance(value, str):
        raise TypeError(f"{name} is of type {type(value).__name__}; give a str")
    if not value or not is_text(value) or "\n" in value:
        raise ValueError(f"{name} is empty, or not one line of UTF-8")
    return value


def checked_token(name: str, value: object) -> str:
    """Without space around it. Raises TypeError, ValueError, which do not show it."""
    if not isinstance(value, str):
        raise TypeError(f"{name} is of type {type(value).__name__}; give a str")
    if not _TOKEN.fullmatch(value.strip()):
        raise ValueError(
            f"{name} is no API key or JWT: give one word of 1 to {TOKEN_CHARACTERS_MAX:,} ASCII"
            " characters, without 'Bearer'"
        )
    return value.strip()
