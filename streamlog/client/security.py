"""The TLS and login settings of a client."""

from __future__ import annotations

import os
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Self

from streamlog.client.arguments import check_text, is_utf8_encodable
from streamlog.model.access.scram import MECHANISMS, SHA_256
from streamlog.model.access.tokens import TOKEN_CHARACTERS_MAX

File = str | os.PathLike[str]
TokenFunction = Callable[[], str | Awaitable[str]]

FILE_SETTINGS: Final = ("ca_file", "cert_file", "key_file", "password_file", "token_file")
NON_SECRET_SETTINGS: Final = ("tls", "user", "mechanism", *FILE_SETTINGS)
"""The `Security` settings that may come from an environment variable or a command-line option.

These settings hold no secret themselves, although some name a file that does.
"""
_BEARER_TOKEN_PATTERN: Final = re.compile(rf"[!-~]{{1,{TOKEN_CHARACTERS_MAX}}}")
_BOOLEAN_WORDS: Final = {
    **dict.fromkeys(("true", "1", "yes", "on"), True),
    **dict.fromkeys(("false", "0", "no", "off"), False),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """The TLS and login settings of a client.

    Give at most one of `password`, `password_file`, `token` and `token_file`. Files are read when
    the client is created, and again when they change. A file that holds a secret must not be
    world-readable.

    Args:
        ca_file: A PEM file with the CAs that signed the nodes' certificates. The default is the
            system's CAs.
        tls: Whether to use TLS. By default it is on if `ca_file` or `cert_file` is given. Without
            TLS the client logs in only at loopback addresses.
        cert_file: A PEM file with the client's certificate, for listeners that ask for one.
        key_file: A PEM file with the private key of `cert_file`.
        user: The user name for a SCRAM login. It needs `password` or `password_file`.
        password: The user's password.
        password_file: A file that contains the user's password.
        mechanism: "SCRAM-SHA-256" (the default) or "SCRAM-SHA-512".
        token: An API key or a JWT, or a function that returns one. The function is called for the
            first login and whenever a node refuses the last token. A plain function runs in a
            thread, and a coroutine function is awaited.
        token_file: A file that contains an API key or a JWT.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: The arguments are incomplete or contradict each other.

    Example:
        ```python
        from streamlog.client import Security

        security = Security(ca_file="ca.pem", user="alice", password_file="alice.password")
        # Pass it on as Client(bootstrap, security=security).
        ```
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
        self._check_each_setting()
        if self.tls is False and (self.ca_file or self.cert_file):
            raise ValueError("tls is off, but a ca_file or cert_file is given; leave one out")
        if (self.cert_file is None) != (self.key_file is None):
            raise ValueError("cert_file and key_file belong together; give both")
        secret_setting_names = ("password", "password_file", "token", "token_file")
        given_secret_settings = [
            name for name in secret_setting_names if getattr(self, name) is not None
        ]
        if len(given_secret_settings) > 1:
            raise ValueError(
                f"{' and '.join(given_secret_settings)} are given; a client logs in with one"
            )
        if self.user and not (self.password or self.password_file):
            raise ValueError(f"user {self.user!r} needs a password_file; a token needs no user")
        if not self.user and (self.password or self.password_file):
            raise ValueError(f"{given_secret_settings[0]} is given without a user; give user too")

    def _check_each_setting(self) -> None:
        for name in FILE_SETTINGS:
            path = getattr(self, name)
            if not isinstance(path, str | os.PathLike | None):
                raise TypeError(f"{name} is of type {type(path).__name__}; give a path")
            if path == "" or re.match(r"\s*-----BEGIN|slk_\w{40}|eyJ[\w-]+\.eyJ", str(path)):
                raise ValueError(f"{name} is not a path; give the file's path, not its content")
        if not isinstance(self.tls, bool | None):
            raise TypeError(f"tls is {self.tls!r}; give True or False")
        check_text(user="" if self.user is None else self.user, mechanism=self.mechanism)
        if self.mechanism not in MECHANISMS:
            allowed_mechanisms = " and ".join(MECHANISMS)
            raise ValueError(f"mechanism is {self.mechanism!r}; allowed are {allowed_mechanisms}")
        if self.password is not None:
            checked_password("password", self.password)
        if self.token is not None and not callable(self.token):
            checked_token("token", self.token)

    @property
    def uses_tls(self) -> bool:
        """Whether TLS is on, either explicitly or because a certificate file is given."""
        return bool(self.tls or self.ca_file or self.cert_file)

    @classmethod
    def from_variables(cls, variables: Mapping[str, str]) -> Self:
        """Create the settings from environment variables.

        The variables are `STREAMLOG_` followed by `TLS`, `USER`, `MECHANISM`, `CA_FILE`,
        `CERT_FILE`, `KEY_FILE`, `PASSWORD_FILE` or `TOKEN_FILE`. An empty variable counts as unset.

        Args:
            variables: The variables by name, such as `os.environ`.

        Returns:
            The settings. Without any of the variables, they have neither TLS nor a login.

        Raises:
            ValueError: A value is invalid, or the variables contradict each other.
        """
        variable_names_by_setting = {
            setting_name: f"STREAMLOG_{setting_name.upper()}"
            for setting_name in NON_SECRET_SETTINGS
        }
        values_by_setting = {
            key: variables[name]
            for key, name in variable_names_by_setting.items()
            if variables.get(name)
        }
        try:
            return cls(**security_arguments(values_by_setting))
        except ValueError as error:
            raise ValueError(
                f"{error} (from {', '.join(variable_names_by_setting[key] for key in values_by_setting)})"
            ) from None


def security_arguments(texts: Mapping[str, str]) -> dict[str, Any]:
    """Convert text settings, as from environment variables, to keyword arguments of `Security`.

    Other settings are ignored. Raises ValueError.
    """
    arguments: dict[str, Any] = {
        setting_name: texts[setting_name]
        for setting_name in NON_SECRET_SETTINGS
        if setting_name in texts
    }
    if "tls" in arguments:
        if arguments["tls"].lower() not in _BOOLEAN_WORDS:
            raise ValueError(f"tls is {arguments['tls']!r}; allowed are true and false")
        arguments["tls"] = _BOOLEAN_WORDS[arguments["tls"].lower()]
    return arguments


def checked_password(name: str, value: object) -> str:
    """Validate a password. Raises TypeError or ValueError without revealing it."""
    if not isinstance(value, str):
        raise TypeError(f"{name} is of type {type(value).__name__}; give a str")
    if not value or not is_utf8_encodable(value) or "\n" in value:
        raise ValueError(f"{name} is empty, or not one line of UTF-8")
    return value


def checked_token(name: str, value: object) -> str:
    """Validate and strip a token. Raises TypeError or ValueError without revealing it."""
    if not isinstance(value, str):
        raise TypeError(f"{name} is of type {type(value).__name__}; give a str")
    if not _BEARER_TOKEN_PATTERN.fullmatch(value.strip()):
        raise ValueError(
            f"{name} is not an API key or a JWT: give one word of 1 to {TOKEN_CHARACTERS_MAX:,}"
            " ASCII characters, without 'Bearer'"
        )
    return value.strip()
