"""Generates a command-line option for each setting of a node.

The options come from the list of settings, so a new setting gets its option and its environment
variable automatically. `resolved_settings` decides which source takes precedence.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from typing import Annotated, Any

import typer

from streamlog.cli.signatures import command_parameters, wrap_command
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.model.settings.setting import (
    FORMER_KEYS,
    BooleanSetting,
    Setting,
    field_name_of,
    format_for_display,
)
from streamlog.node.process.setting_names import (
    format_setting_value,
    setting_environment_variable,
    setting_flag,
)


def typer_parameter_for_setting(setting: Setting[Any]) -> inspect.Parameter:
    """Return the function parameter from which typer builds the option for a node setting.

    The parameter's default is None, which means that the option was not given.
    """
    default_text = format_for_display(NODE_SETTINGS, setting.key, setting.format(setting.default))
    option: Any = typer.Option(
        *(setting_flag(key) for key in (setting.key, FORMER_KEYS.get(setting.key)) if key),
        metavar=None if isinstance(setting, BooleanSetting) else f"<{setting.unit or 'text'}>",
        help=f"{setting.documentation} Allowed: {setting.allowed_values}."
        + (f" Default: {default_text}." if default_text else "")
        + f" [env var: {setting_environment_variable(setting.key)}]",
        show_default=False,
    )
    value_type: Any = bool if isinstance(setting, BooleanSetting) else str
    return inspect.Parameter(
        field_name_of(setting.key),
        inspect.Parameter.KEYWORD_ONLY,
        default=None,
        annotation=Annotated[value_type | None, option],
    )


def typer_parameters_for_settings() -> list[inspect.Parameter]:
    """Return the function parameters from which typer builds one option for each node setting."""
    return [typer_parameter_for_setting(setting) for setting in NODE_SETTINGS.values()]


def with_setting_options(command: Callable[..., None]) -> Callable[..., None]:
    """Wrap a command so that typer sees one option per setting in place of `**settings`."""
    own_parameters = [
        parameter
        for parameter in command_parameters(command).values()
        if parameter.kind is not inspect.Parameter.VAR_KEYWORD
    ]
    parameters = [*own_parameters, *typer_parameters_for_settings()]
    return wrap_command(command, parameters, lambda values: command(**values))


def settings_from_options(option_values: Mapping[str, Any]) -> dict[str, str]:
    """Return the node settings that were given on the command line, as {setting key: text}."""
    values_by_key = {key: option_values.get(field_name_of(key)) for key in NODE_SETTINGS}
    return {
        key: format_setting_value(value)
        for key, value in values_by_key.items()
        if value is not None
    }
