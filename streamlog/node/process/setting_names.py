"""The names of the command-line option and the environment variable of each setting of a node."""

ENVIRONMENT_PREFIX = "STREAMLOG_"
FORMER_VARIABLES = {"new.cluster": "STREAMLOG_SERVER_BOOTSTRAP"}
"""Of settings whose key changed, by key. STREAMLOG_BOOTSTRAP is where clients find the cluster: a
node in the same shell must not take that address for its own flag."""


def flag_of(key: str) -> str:
    """The command-line option of a setting."""
    return "--" + key.replace(".", "-").replace("_", "-")


def variable_of(key: str) -> str:
    """The environment variable of a setting."""
    return ENVIRONMENT_PREFIX + key.replace(".", "_").replace("-", "_").upper()


def text_of(value: bool | int | str) -> str:
    """As a setting's text."""
    return str(value).lower() if isinstance(value, bool) else str(value)
