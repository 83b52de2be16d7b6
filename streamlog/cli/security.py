"""Resolves a command's TLS and login settings from options, variables and the profile."""

from __future__ import annotations

import getpass
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import typer

from streamlog.model.access.client_options import SECURITY_OPTION_HELP
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Security

SettingSources: TypeAlias = Mapping[str, str]
"""Maps each TLS or login setting to where the user gave it, in the words that error messages use.

For the key "ca_file", the value is "--ca-file", "STREAMLOG_CA_FILE" or
"ca_file (in the profile 'prod')".
"""
NO_SOURCES: Final[SettingSources] = MappingProxyType({})

_SECURITY_ARGUMENT_NAME_PATTERN: Final = (
    r"^(tls|mechanism)(?= is )|(?<!\S)(ca|cert|key|password|token)_file\b"
)


def flag_name(key: str) -> str:
    """Convert the name of a TLS or login setting into its flag, such as "ca_file" into "--ca-file"."""
    return f"--{key.replace('_', '-')}"


def variable_name(key: str) -> str:
    """Return the environment variable of a TLS or login setting, such as STREAMLOG_CA_FILE."""
    return f"STREAMLOG_{key.upper()}"


def security_option(key: str, *flags: str, hidden: bool = False) -> Any:
    """Return the typer option for a TLS or login setting, such as "ca_file" or "user"."""
    metavar = {"tls": None, "user": "NAME", "mechanism": "NAME"}.get(key, "FILE")
    flags = flags or (flag_name(key),)
    return typer.Option(*flags, metavar=metavar, help=SECURITY_OPTION_HELP[key], hidden=hidden)


def security_options_as_text(options: Mapping[str, Any]) -> dict[str, str]:
    """Return the TLS and login options that are set, with their values as strings."""
    given_options = {
        key: options[key] for key in SECURITY_OPTION_HELP if options.get(key) not in (None, False)
    }
    return {key: "true" if value is True else value for key, value in given_options.items()}


def merge_security_settings(
    options: Mapping[str, Any], environment: Mapping[str, str], profile_settings: Mapping[str, str]
) -> dict[str, str]:
    """Merge the TLS and login settings from the options, the environment and the profile.

    Options override environment variables, which override the profile. If a source names another user,
    a token or a certificate, the password or token from the sources that it overrides is dropped. The
    result's keys are the argument names of `Security`.
    """
    variables = {key: environment.get(variable_name(key)) or None for key in SECURITY_OPTION_HELP}
    merged_settings = dict(profile_settings)
    for overriding_settings in map(security_options_as_text, (variables, options)):
        is_other_user = (
            "user" in overriding_settings
            and merged_settings.get("user", overriding_settings["user"])
            != overriding_settings["user"]
        )
        if is_other_user or overriding_settings.keys() & {"token_file", "cert_file"}:
            merged_settings.pop("user", None)
            merged_settings.pop("password_file", None)
        if overriding_settings.keys() & {"user", "password_file", "cert_file"}:
            merged_settings.pop("token_file", None)
        merged_settings |= overriding_settings
    return merged_settings


def find_setting_sources(
    security_settings: Mapping[str, str],
    options: Mapping[str, Any],
    environment: Mapping[str, str],
    profile_name: str | None,
) -> SettingSources:
    """Return the option, environment variable or profile from which each TLS or login setting came.

    `security_settings` is a result of `merge_security_settings`.
    """
    given_options = security_options_as_text(options)

    def describe_setting_source(key: str) -> str:
        if key in given_options:
            return flag_name(key)
        if environment.get(variable_name(key)):
            return variable_name(key)
        return f"{key} (in the profile {profile_name!r})"

    return {key: describe_setting_source(key) for key in security_settings}


def build_security(
    security_settings: Mapping[str, str], *, ask: bool, sources: SettingSources = NO_SOURCES
) -> Security:
    """Convert the TLS and login settings from text into the client's `Security` object.

    With `ask`, prompt for a missing password, and read password and token files that are pipes. Raises
    CommandFailed or typer.Abort. An error names each setting by its entry in `sources`.
    """
    from streamlog.client.connections.credential_files import read_password, read_token
    from streamlog.client.security import Security, security_arguments

    _check_variables_name_one_login(sources)
    try:
        arguments = security_arguments(security_settings)
        if ask and lacks_password(security_settings):
            arguments["password"] = ask_password(
                f"password of {arguments['user']}", "--password-file"
            )
        if "password_file" in arguments and "user" not in arguments:
            raise ValueError("password_file needs --user (at 'access check': --login)")
        for secret_kind, read_secret in (("password", read_password), ("token", read_token)):
            file_argument_name = f"{secret_kind}_file"
            if ask and file_argument_name in arguments and _is_pipe(arguments[file_argument_name]):
                arguments[secret_kind] = read_secret(
                    file_argument_name, Path(arguments.pop(file_argument_name)), once=True
                )
        return Security(**arguments)
    except ValueError as error:
        raise CommandFailed(replace_argument_names(str(error), sources), EXIT_USAGE) from None


def _check_variables_name_one_login(sources: SettingSources) -> None:
    """Raise CommandFailed if environment variables name both a password login and a token."""
    keys_from_environment = [key for key, source in sources.items() if source == variable_name(key)]
    password_variables = [
        variable_name(key) for key in ("user", "password_file") if key in keys_from_environment
    ]
    if password_variables and "token_file" in keys_from_environment:
        raise CommandFailed(
            "the environment has two logins, and a command uses only one; unset"
            f" {' and '.join(password_variables)} to log in with the token, or unset"
            f" {variable_name('token_file')} to log in with a password",
            EXIT_USAGE,
        )


def lacks_password(security_settings: Mapping[str, str]) -> bool:
    """Return whether a user is given without a password file or a token file."""
    return "user" in security_settings and not security_settings.keys() & {
        "password_file",
        "token_file",
    }


def _is_pipe(file: str) -> bool:
    try:
        return Path(file).is_fifo()
    except OSError:
        return False


def ask_password(password_label: str, alternative_flag: str) -> str:
    """Prompt for a password without echo.

    Raises CommandFailed if there is no terminal, and typer.Abort at the end of input.
    """
    if not (sys.stdin.isatty() or sys.stderr.isatty()):
        raise CommandFailed(
            f"there is no terminal to ask for the {password_label}; give {alternative_flag}",
            EXIT_USAGE,
        )
    try:
        return getpass.getpass(f"{password_label}: ")
    except EOFError:
        raise typer.Abort from None


def replace_argument_names(message: str, sources: SettingSources = NO_SOURCES) -> str:
    """Rewrite a client's error message so that it names TLS and login settings as the user gave them.

    An argument name such as `ca_file` is replaced with its option, environment variable or profile
    entry from `sources`. A setting that is not in `sources` is named by its flag, such as `--ca-file`.
    """
    return re.sub(
        _SECURITY_ARGUMENT_NAME_PATTERN,
        lambda match: sources.get(match[0]) or flag_name(match[0]),
        message,
    )
