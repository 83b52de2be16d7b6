"""Reads and writes the user's file of profiles, which are named connection settings.

    current = "staging"

    [profiles.staging]
    bootstrap = "10.0.0.1:9092,10.0.0.2:9092"
    ca_file = "/etc/streamlog/ca.crt"
    token_file = "/home/alice/staging.key"

Invariant: the file is always complete, because it is written under a temporary name and then
renamed. It holds the paths of secrets, but never the secrets themselves.
"""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final

from streamlog.files.small_files import UnusableFile
from streamlog.files.toml_files import read_toml
from streamlog.model.access.client_options import SECURITY_KEYS
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

NAME_CHARACTERS_MAX: Final = 64
_NAME_PATTERN: Final = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._-]{{0,{NAME_CHARACTERS_MAX - 1}}}")


@dataclass(frozen=True, slots=True)
class Profiles:
    """The user's saved connection profiles, and the name of the profile that commands use by default.

    In a file that was edited by hand, `current` may name no profile. Commands that need the current
    profile then fail, and `streamlog profile use` can still correct it.
    """

    bootstraps: Mapping[str, str] = field(default_factory=dict)
    """The bootstrap addresses ("host:port,host:port") of each profile, by the profile's name."""
    current: str | None = None
    security: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The TLS and login options of each profile that has any, keyed as in SECURITY_KEYS."""

    def bootstrap_of(self, name: str) -> str:
        """Return a profile's bootstrap addresses.

        If there is no such profile, raise CommandFailed, which suggests similar names.
        """
        if name in self.bootstraps:
            return self.bootstraps[name]
        close_matches = get_close_matches(name, self.bootstraps, n=3)
        if close_matches:
            hint = f"did you mean {' or '.join(map(repr, close_matches))}?"
        elif self.bootstraps:
            hint = f"the profiles are {', '.join(sorted(self.bootstraps))}"
        else:
            hint = "create it with 'streamlog profile create'"
        raise CommandFailed(f"there is no profile {name!r}; {hint}", EXIT_USAGE)

    def with_profile(
        self, name: str, bootstrap: str, *, use: bool, security: Mapping[str, str] | None = None
    ) -> Profiles:
        """Return a copy with a profile added or replaced.

        That profile becomes the current one if `use` is set, or if no profile is current yet.
        """
        current_name = name if use or self.current is None else self.current
        security_by_profile = self._security_of_other_profiles(name) | (
            {name: security} if security else {}
        )
        return Profiles({**self.bootstraps, name: bootstrap}, current_name, security_by_profile)

    def with_current(self, name: str) -> Profiles:
        """Return a copy whose current profile is `name`. Raises CommandFailed if it does not exist."""
        self.bootstrap_of(name)
        return replace(self, current=name)

    def without_profile(self, name: str) -> Profiles:
        """Return a copy without the profile. Raises CommandFailed if it is unknown."""
        self.bootstrap_of(name)
        remaining_bootstraps = {
            profile_name: bootstrap
            for profile_name, bootstrap in self.bootstraps.items()
            if profile_name != name
        }
        return Profiles(
            remaining_bootstraps,
            None if self.current == name else self.current,
            self._security_of_other_profiles(name),
        )

    def _security_of_other_profiles(self, name: str) -> dict[str, Mapping[str, str]]:
        return {
            profile_name: value
            for profile_name, value in self.security.items()
            if profile_name != name
        }


def check_profile_name(name: str) -> str:
    """Return the name if it is a valid profile name. Raises CommandFailed otherwise."""
    if not _NAME_PATTERN.fullmatch(name):
        raise CommandFailed(
            f"the profile name {name!r} is not allowed: 1 to {NAME_CHARACTERS_MAX} characters of"
            " [a-zA-Z0-9._-], a letter or digit first",
            EXIT_USAGE,
        )
    return name


def profiles_file(environment: Mapping[str, str]) -> Path:
    """Return the path of the profiles file.

    A relative XDG_CONFIG_HOME is ignored, as the XDG base directory specification asks.
    """
    config_home = environment.get("XDG_CONFIG_HOME", "")
    if config_home.startswith("/"):
        return Path(config_home) / "streamlog" / "profiles.toml"
    try:
        return Path.home() / ".config" / "streamlog" / "profiles.toml"
    except RuntimeError as error:
        raise CommandFailed(f"{error}; set XDG_CONFIG_HOME", EXIT_USAGE) from error


def load_profiles(path: Path) -> Profiles:
    """Read the profiles file. If it does not exist, the result has no profiles.

    Raises CommandFailed for any unknown key or invalid value. Ignoring one could make commands connect
    to the wrong cluster, or connect without TLS.
    """
    try:
        content = read_toml(path)
    except UnusableFile as error:
        if isinstance(error.__cause__, FileNotFoundError) and not path.is_symlink():
            return Profiles()
        raise CommandFailed(
            error.message_for(f"the file of profiles {path}"), EXIT_USAGE
        ) from error
    tables_by_profile: dict[str, Any] = {}
    for key, toml_value in content.items():
        if key == "profiles" and isinstance(toml_value, dict):
            tables_by_profile |= _flatten_profile_tables(toml_value)
        elif key != "current" or not isinstance(toml_value, str):
            raise CommandFailed(
                f'{path}: {key!r} is not understood; the file holds current = "NAME" and a table'
                " [profiles.NAME] for each profile",
                EXIT_USAGE,
            )
    bootstraps: dict[str, str] = {}
    security_by_profile: dict[str, dict[str, str]] = {}
    for name, toml_value in tables_by_profile.items():
        bootstraps[name] = _parse_bootstrap(path, name, toml_value)
        if security_options := _parse_security(path, name, toml_value):
            security_by_profile[name] = security_options
    return Profiles(bootstraps, content.get("current"), security_by_profile)


def _flatten_profile_tables(
    tables: Mapping[str, Any], prefix: str = ""
) -> Iterator[tuple[str, Any]]:
    """Yield each profile by name. TOML nests [profiles.eu.prod], which here means "eu.prod"."""
    for name, value in tables.items():
        if not isinstance(value, dict) or not value:
            yield prefix + name, value
            continue
        nested_tables = {key: member for key, member in value.items() if isinstance(member, dict)}
        if profile_settings := {
            key: member for key, member in value.items() if key not in nested_tables
        }:
            yield prefix + name, profile_settings
        yield from _flatten_profile_tables(nested_tables, f"{prefix}{name}.")


def _parse_bootstrap(path: Path, name: str, value: Any) -> str:
    bootstrap = value.get("bootstrap") if isinstance(value, dict) else None
    if isinstance(bootstrap, list) and all(isinstance(address, str) for address in bootstrap):
        return ",".join(bootstrap)
    if not isinstance(bootstrap, str):
        keys_note = (
            f"; its keys are {', '.join(value)}" if isinstance(value, dict) and value else ""
        )
        raise CommandFailed(
            f'{path}: the profile {name!r} has no bootstrap = "HOST:PORT"{keys_note}', EXIT_USAGE
        )
    return bootstrap


def _parse_security(path: Path, profile_name: str, table: Mapping[str, Any]) -> dict[str, str]:
    security_options = {}
    for key, value in table.items():
        location = f"{path}: {key} of the profile {profile_name!r}"
        if key == "bootstrap":
            continue
        if key not in SECURITY_KEYS:
            raise CommandFailed(f"{location} is unknown; {_unknown_key_advice(key)}", EXIT_USAGE)
        if key == "tls":
            security_options[key] = str(value).lower()
        elif not isinstance(value, str):
            raise CommandFailed(f"{location} must be a quoted string", EXIT_USAGE)
        else:
            is_path = key.endswith("_file") and not value.startswith("~")
            security_options[key] = str(path.parent / value) if is_path else value
    return security_options


def _unknown_key_advice(key: str) -> str:
    if key == "current":
        return "move that line above the first [profiles.NAME]"
    if close_matches := get_close_matches(key.lower(), SECURITY_KEYS, n=1):
        return f"did you mean {close_matches[0]}?"
    return f"a profile takes bootstrap, {', '.join(SECURITY_KEYS)}"


def save_profiles(path: Path, profiles: Profiles) -> None:
    """Write the profiles to `path` as TOML, replacing the file atomically. Raises CommandFailed."""
    lines = ["# Written by 'streamlog profile'."]
    if profiles.current is not None:
        lines.append(f"current = {_toml_string(profiles.current)}")
    for name in sorted(profiles.bootstraps):
        lines += [
            "",
            f"[profiles.{_toml_string(name)}]",
            f"bootstrap = {_toml_string(profiles.bootstraps[name])}",
            *(
                f"{key} = {_toml_string(text)}"
                for key, text in profiles.security.get(name, {}).items()
            ),
        ]
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        # mkstemp gives 0600, and the rename keeps it.
        descriptor, temporary_path = tempfile.mkstemp(prefix=".profiles-", dir=path.parent)
        try:
            with os.fdopen(descriptor, "w", encoding="utf-8") as file:
                file.write("\n".join(lines) + "\n")
                file.flush()
                os.fsync(file.fileno())
            Path(temporary_path).replace(path)
        except BaseException:
            Path(temporary_path).unlink(missing_ok=True)
            raise
    except OSError as error:
        raise CommandFailed(f"cannot write the profiles in {path}: {error.strerror}") from error


def _toml_string(text: str) -> str:
    """Quote a text as a TOML basic string."""
    escaped_text = text.replace("\\", "\\\\").replace('"', '\\"')
    return (
        '"'
        + "".join(
            character if character.isprintable() else f"\\U{ord(character):08x}"
            for character in escaped_text
        )
        + '"'
    )
