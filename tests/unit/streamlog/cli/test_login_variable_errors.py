"""An error about the TLS and login settings names the variables or options that the user set."""

import pytest

from streamlog.cli.http_endpoint import ClusterOptionsWithoutLogin
from streamlog.cli.remote import new_admin_client, run_command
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


@pytest.mark.parametrize(
    "name", ["STREAMLOG_TOKEN_FILE", "STREAMLOG_PASSWORD_FILE", "STREAMLOG_CA_FILE", "--token-file"]
)
def test_an_unreadable_file_is_named_as_it_was_given(tmp_path, name):
    path = str(tmp_path / "missing")
    options = {"--token-file": {"token_file": path}, "STREAMLOG_PASSWORD_FILE": {"user": "ann"}}
    target = TargetCluster(("127.0.0.1:1",), "a test").with_credentials(
        options.get(name, {}), {name: path}, ask=False
    )

    async def create_client():
        new_admin_client(target)  # This reads the files, and does not connect.

    with pytest.raises(CommandFailed) as failure:
        run_command(create_client(), target, reach=False)
    assert failure.value.message.startswith(f"{name} {path} ")


def test_the_console_and_the_gateways_name_the_variable_of_an_unreadable_ca(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMLOG_CA_FILE", str(tmp_path / "missing"))
    with pytest.raises(CommandFailed, match=r"^STREAMLOG_CA_FILE "):
        ClusterOptionsWithoutLogin(bootstrap="127.0.0.1:1").resolve_bootstrap_and_tls()
