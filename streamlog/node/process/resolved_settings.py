"""Resolves a node's settings from all sources, and records where each value came from.

Options (`--election-timeout-ms 500`) override environment variables
(`STREAMLOG_ELECTION_TIMEOUT_MS=500`). Those override the TOML file (`election.timeout.ms = 500`),
which overrides the defaults. `streamlog server` resolves the settings at its start and on SIGHUP,
and `streamlog config show` prints them. In the file, a table's name is a prefix of its keys:

    node.id = 2
    controllers = ["1@10.0.0.1:9092", "2@10.0.0.2:9092"]

    [election.timeout]
    ms = 900

Invariant: `resolve_settings` depends only on its arguments and the content of the file.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final, NamedTuple

from streamlog.files.small_files import UnusableFile
from streamlog.files.toml_files import read_toml
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.setting import field_name_of, parse_settings, resolve_renamed_key
from streamlog.node.process.host_plan import derive_node_configs
from streamlog.node.process.named_files import PATH_KEYS, check_files, paths_in_use
from streamlog.node.process.setting_names import (
    ENVIRONMENT_PREFIX,
    FORMER_VARIABLES,
    format_setting_value,
    setting_environment_variable,
    setting_flag,
)

NON_SETTING_VARIABLES: Final = frozenset(
    ENVIRONMENT_PREFIX + name
    for name in (
        "BOOTSTRAP",
        "PROFILE",
        "CONFIG",
        "DATA_DIR",
        "LOG_FORMAT",
        "LOG_LEVEL",
        "NO_EXTENSIONS",
        "CA_FILE",
        "TLS",
        "CERT_FILE",
        "KEY_FILE",
        "USER",
        "PASSWORD_FILE",
        "MECHANISM",
        "TOKEN_FILE",
        "NODE_CERTS_DIR",
    )
)
"""The command line's environment variables that are not settings of a node."""


class SettingOrigin(NamedTuple):
    """Where a setting's value came from: an option, an environment variable, a file or the default."""

    kind: str
    """One of "flag", "environment", "file" and "default"."""
    name: str = ""
    """The option, the variable or the path; empty for a default."""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}".rstrip()


DEFAULT_ORIGIN: Final = SettingOrigin("default")


@dataclass(frozen=True, slots=True)
class ResolvedSetting:
    """One node setting with its effective value, its default and its origin. The values are text."""

    key: str
    value: str
    default: str
    origin: SettingOrigin

    @property
    def differs_from_default(self) -> bool:
        """Whether the setting was explicitly given a value other than its default."""
        return self.origin != DEFAULT_ORIGIN and self.value != self.default


@dataclass(frozen=True, slots=True)
class ResolvedSettings:
    """All settings of a node, both as a parsed `config` and as text with each value's origin.

    Invariant: `settings` has every key of NODE_SETTINGS, in that order, with the value that
    `config` holds.
    """

    config: NodeConfig
    settings: Mapping[str, ResolvedSetting]


def resolve_settings(
    flags: Mapping[str, str], environment: Mapping[str, str], file: Path | None
) -> ResolvedSettings:
    """Read and merge the settings.

    Args:
        flags: The text of each given option, by setting.
        environment: The environment variables. Empty ones count as absent.
        file: A TOML file, or None.

    Raises CommandFailed, which names the invalid value, the allowed values and the value's origin.
    """
    texts_by_setting, origins_by_setting = _gather_setting_texts(flags, environment, file)
    try:
        config = NodeConfig.from_text(texts_by_setting)
    except StreamlogError as error:
        raise CommandFailed(_message_with_origin(error, origins_by_setting), EXIT_USAGE) from error
    settings: dict[str, ResolvedSetting] = {}
    for key, setting in NODE_SETTINGS.items():
        # An omitted setting may be derived from others. For example, `advertised` defaults to `bind`.
        value = setting.format(getattr(config, field_name_of(key)))
        settings[key] = ResolvedSetting(
            key, value, setting.format(setting.default), origins_by_setting.get(key, DEFAULT_ORIGIN)
        )
    return ResolvedSettings(config, settings)


class SettingsCheckResult(NamedTuple):
    """The problems and notes that `streamlog config check` found in a node's configuration."""

    problems: list[str]
    """The errors that would keep a node from starting."""
    notes: list[str]
    settings_in_file: int


def check_settings(
    flags: Mapping[str, str], environment: Mapping[str, str], file: Path
) -> SettingsCheckResult:
    """Check the settings, and the files that they name.

    Raises CommandFailed when the file of settings can not be read at all.
    """
    file_settings = read_settings_file(file)
    texts_by_setting, origins_by_setting = _gather_setting_texts(
        flags, environment, file, file_settings
    )
    file_problems, notes = _file_problems_and_notes(texts_by_setting, origins_by_setting)
    problems = [*_setting_problems(texts_by_setting, origins_by_setting), *file_problems]
    return SettingsCheckResult(
        problems, [*notes, *unknown_variable_notes(environment)], len(file_settings)
    )


def _setting_problems(
    texts_by_setting: Mapping[str, str], origins_by_setting: Mapping[str, SettingOrigin]
) -> list[str]:
    problems: list[str] = []
    for key, text in texts_by_setting.items():
        try:
            parse_settings({key: text}, NODE_SETTINGS, "a node")
        except StreamlogError as error:
            problems.append(_message_with_origin(error, origins_by_setting))
    if not problems:
        try:
            config = NodeConfig.from_text(texts_by_setting)
            node_configs = derive_node_configs(config)
        except StreamlogError as error:
            problems.append(_message_with_origin(error, origins_by_setting))
        else:
            from streamlog.adapters.tls.certificates import (
                certificate_problems,  # Only this command needs `ssl`.
            )

            problems += certificate_problems(config) + file_problems_of_additional_nodes(
                node_configs
            )
    return problems


def file_problems_of_additional_nodes(node_configs: Sequence[NodeConfig]) -> list[str]:
    """Return the problems with the certificates and other files of every node except the host's first."""
    from streamlog.adapters.tls.certificates import certificate_problems

    problems = []
    for node_config in node_configs[1:]:
        node_specific_paths = {
            key: path
            for key, path in paths_in_use(node_config).items()
            if path != node_configs[0][key]
        }
        errors, _ = check_files(node_specific_paths)
        for problem in (*(error.message for error in errors), *certificate_problems(node_config)):
            advice = (
                "; each process needs its own peer certificate (streamlog certs init --processes)"
            )
            problems.append(
                f"node {node_config.node_id}: {problem}{advice if problem.startswith('peer.') else ''}"
            )
    return problems


def _file_problems_and_notes(
    texts_by_setting: Mapping[str, str], origins_by_setting: dict[str, SettingOrigin]
) -> tuple[list[str], list[str]]:
    try:
        paths = paths_in_use(NodeConfig.from_text(texts_by_setting))
    except StreamlogError:
        paths = {}
        for key in PATH_KEYS:
            with suppress(StreamlogError):  # It is reported as a setting, and it may be a secret.
                if texts_by_setting.get(key):
                    paths[key] = NODE_SETTINGS[key].parse(texts_by_setting[key])
    errors, notes = check_files(paths)
    if "certs.dir" in origins_by_setting:
        origins_by_setting = (
            dict.fromkeys(paths, origins_by_setting["certs.dir"]) | origins_by_setting
        )
    return [_message_with_origin(error, origins_by_setting) for error in errors], notes


def unknown_variable_notes(environment: Mapping[str, str]) -> list[str]:
    """Return notes about environment variables that look like settings but are not."""
    known_suffixes = [
        setting_environment_variable(key).removeprefix(ENVIRONMENT_PREFIX) for key in NODE_SETTINGS
    ]
    notes = []
    if environment.get("STREAMLOG_BOOTSTRAP", "").lower() in {"true", "1", "yes", "on"}:
        notes.append(
            "STREAMLOG_BOOTSTRAP names the nodes that clients talk to; a new cluster is formed with"
            f" {setting_environment_variable('new.cluster')}"
        )
    if environment.get("STREAMLOG_CONFIG") == "":
        notes.append("STREAMLOG_CONFIG is set but empty, so it names no file of settings")
    other_variables = NON_SETTING_VARIABLES.union(FORMER_VARIABLES.values())
    for name in sorted(environment):
        if not name.startswith(ENVIRONMENT_PREFIX) or name in other_variables:
            continue
        suffix = name.removeprefix(ENVIRONMENT_PREFIX)
        if suffix in known_suffixes:
            continue
        suggestions = " or ".join(
            ENVIRONMENT_PREFIX + similar_suffix
            for similar_suffix in get_close_matches(suffix, known_suffixes)
        )
        notes.append(
            f"{name} is not a setting" + (f"; did you mean {suggestions}?" if suggestions else "")
        )
    return notes


def _gather_setting_texts(
    flags: Mapping[str, str],
    environment: Mapping[str, str],
    file: Path | None,
    file_settings: Mapping[str, str] | None = None,
) -> tuple[dict[str, str], dict[str, SettingOrigin]]:
    """Collect the text and the origin of each setting in the file, the environment and the options.

    `file_settings` holds the settings in `file` if the caller has read them already. That matters because the
    file may be a pipe, which can be read only once. Raises CommandFailed.
    """
    texts_by_setting: dict[str, str] = {}
    origins_by_setting: dict[str, SettingOrigin] = {}
    if file is not None:
        for key_in_file, text in (
            read_settings_file(file) if file_settings is None else file_settings
        ).items():
            key = resolve_renamed_key(key_in_file)
            texts_by_setting[key], origins_by_setting[key] = text, SettingOrigin("file", str(file))
    for key in NODE_SETTINGS:
        for variable in (FORMER_VARIABLES.get(key, ""), setting_environment_variable(key)):
            # A file of variables that was saved on Windows leaves a carriage return on each value.
            if text := environment.get(variable, "").rstrip("\r\n"):
                texts_by_setting[key] = text
                origins_by_setting[key] = SettingOrigin("environment", variable)
    for key, text in flags.items():
        texts_by_setting[key], origins_by_setting[key] = (
            text,
            SettingOrigin("flag", setting_flag(key)),
        )
    return texts_by_setting, origins_by_setting


def _message_with_origin(
    error: StreamlogError, origins_by_setting: Mapping[str, SettingOrigin]
) -> str:
    """Return the message for an invalid setting, and add where its value came from.

    If the setting was not given, add its option and its environment variable instead.
    """
    setting_key = error.metadata.get("key", "")
    if setting_key == "data.dir":
        return f"{setting_key!r} is not a setting; give the option --data-dir or the variable STREAMLOG_DATA_DIR"
    if setting_key in origins_by_setting:
        return f"{error.message} (from {origins_by_setting[setting_key]})"
    if setting_key in NODE_SETTINGS:
        return f"{error.message} (option {setting_flag(setting_key)}, variable {setting_environment_variable(setting_key)})"
    return error.message


def read_settings_file(path: Path) -> dict[str, str]:
    """Return the text of each setting in a TOML file. Raises CommandFailed."""
    try:
        return _settings_as_text(path, read_toml(path))
    except UnusableFile as error:
        raise CommandFailed(error.message_for(f"the configuration {path}"), EXIT_USAGE) from error
    except (ValueError, RecursionError) as error:  # A number with thousands of digits.
        raise CommandFailed(f"{path} is not TOML: {error}", EXIT_USAGE) from error


def _settings_as_text(path: Path, tables: Mapping[str, Any]) -> dict[str, str]:
    texts_by_setting: dict[str, str] = {}
    for key, value in _flatten_tables(tables):
        if isinstance(value, list) and all(isinstance(element, str) for element in value):
            text = ",".join(value)
        elif isinstance(value, bool | int | str):
            text = format_setting_value(value)
        else:
            if isinstance(value, float):
                _check_float_setting(path, key, value)
            raise CommandFailed(
                f"{path}: {key} = {value!r} is not text, a whole number, true or false, or a list"
                " of texts",
                EXIT_USAGE,
            )
        if texts_by_setting.setdefault(key, text) != text:
            raise CommandFailed(f"{path}: {key} is there twice, with different values", EXIT_USAGE)
    return texts_by_setting


def _check_float_setting(path: Path, key: str, value: float) -> None:
    """Raise CommandFailed if the setting `key` does not accept this float from the TOML file.

    The error names the allowed values. An unknown key is ignored.
    """
    if (setting := NODE_SETTINGS.get(resolve_renamed_key(key))) is None:
        return
    try:
        setting.parse(str(value))
    except StreamlogError as error:
        origins_by_setting = {setting.key: SettingOrigin("file", str(path))}
        raise CommandFailed(_message_with_origin(error, origins_by_setting), EXIT_USAGE) from error


def _flatten_tables(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in table.items():
        if isinstance(value, dict):
            yield from _flatten_tables(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value
