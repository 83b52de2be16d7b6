"""An error about the TLS and login settings names the variables or options that the user set."""

import pytest

from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


def refusal(options, **variables):
    environment = {f"STREAMLOG_{name}": value for name, value in variables.items()}
    with pytest.raises(CommandFailed) as failure:
        TargetCluster(("127.0.0.1:1",), "a test").with_credentials(options, environment, ask=False)
    assert failure.value.exit_code == EXIT_USAGE
    return failure.value.message


@pytest.mark.parametrize("names", [["USER"], ["PASSWORD_FILE"], ["USER", "PASSWORD_FILE"]])
def test_two_logins_are_named_by_their_variables(names):
    message = refusal({}, TOKEN_FILE="token", **dict.fromkeys(names, "x"))
    assert all(f"STREAMLOG_{name}" in message for name in [*names, "TOKEN_FILE"])
    assert "unset" in message
    assert "--" not in message


@pytest.mark.parametrize(
    ("options", "variables", "beginning"),
    [
        ({}, {"TLS": "maybe"}, "STREAMLOG_TLS is 'maybe'"),
        ({}, {"MECHANISM": "PLAIN"}, "STREAMLOG_MECHANISM is 'PLAIN'"),
        ({}, {"CERT_FILE": "c"}, "STREAMLOG_CERT_FILE and --key-file belong together"),
        ({"cert_file": "c"}, {"CERT_FILE": "d"}, "--cert-file and --key-file belong together"),
    ],
)
def test_a_setting_is_named_as_it_was_given(options, variables, beginning):
    assert refusal(options, **variables).startswith(beginning)
