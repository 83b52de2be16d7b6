"""The names of the command-line option and the environment variable of each setting of a node."""

ENVIRONMENT_PREFIX = "STREAMLOG_"
FORMER_VARIABLES = {"new.cluster": "STREAMLOG_SERVER_BOOTSTRAP"}
"""The former environment variable of each renamed setting, by the setting's current name.

STREAMLOG_BOOTSTRAP is not among them. It holds the address for clients, which a node in the same
shell must not read as a setting.
"""


def setting_flag(key: str) -> str:
    """Return the command-line option of a setting."""
    return "--" + key.replace(".", "-").replace("_", "-")


def setting_environment_variable(key: str) -> str:
    """Return the environment variable of a setting."""
    return ENVIRONMENT_PREFIX + key.replace(".", "_").replace("-", "_").upper()


def format_setting_value(value: bool | int | str) -> str:
    """Format a setting's value as an operator would write it. Booleans become "true" or "false"."""
    return str(value).lower() if isinstance(value, bool) else str(value)
