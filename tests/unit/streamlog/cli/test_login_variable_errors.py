"""An error about the TLS and login settings names the variable, option or profile that the user set."""

import asyncio
import os
import socket

import pytest

from streamlog.adapters import process
from streamlog.cli import profiles
from streamlog.cli.console import run_console
from streamlog.cli.gateway.pubsub import run_pubsub_gateway
from streamlog.cli.http_endpoint import ClusterOptionsWithoutLogin
from streamlog.cli.remote import new_admin_client, run_command
from streamlog.cli.schemas.serve import run_registry_server
from streamlog.cli.target import TargetCluster, resolve_target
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


@pytest.fixture
def address():
    """An address that the test owns, at which no node answers."""
    with socket.socket() as unused_socket:
        unused_socket.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{unused_socket.getsockname()[1]}"


def write_profile(tmp_path, monkeypatch, address, **settings):
    """Make "prod" the current profile, with these TLS and login settings."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    path = profiles.profiles_file(os.environ)
    assert path.is_relative_to(tmp_path)
    profiles.save_profiles(
        path,
        profiles.Profiles(
            current="prod", bootstraps={"prod": address}, security={"prod": settings}
        ),
    )


@pytest.mark.parametrize("key", ["ca_file", "token_file"])
@pytest.mark.parametrize("has_bootstrap", [False, True])
def test_an_unreadable_file_is_named_with_its_profile(
    tmp_path, monkeypatch, address, key, has_bootstrap
):
    path = str(tmp_path / "missing")
    write_profile(tmp_path, monkeypatch, address, **{key: path})
    target = resolve_target(address if has_bootstrap else None, None, os.environ)
    target = target.with_credentials({}, {}, ask=False)

    async def create_client():
        new_admin_client(target)

    with pytest.raises(CommandFailed) as failure:
        run_command(create_client(), target, reach=False)
    assert failure.value.message.startswith(f"{key} (in the profile 'prod') {path} ")


@pytest.mark.parametrize(
    "name", ["--ca-file", "STREAMLOG_CA_FILE", "ca_file (in the profile 'prod')"]
)
@pytest.mark.parametrize("serve", [run_console, run_pubsub_gateway, run_registry_server])
def test_a_server_names_the_source_of_an_unreadable_ca(tmp_path, monkeypatch, address, serve, name):
    path = str(tmp_path / "missing")
    write_profile(tmp_path, monkeypatch, address, ca_file=path)
    if "profile" not in name:
        monkeypatch.setenv("STREAMLOG_CA_FILE", path)
    # The real functions would change the limits, the signal handlers and the logging of pytest.
    monkeypatch.setattr(process, "run_event_loop", lambda main: asyncio.run(main()))
    monkeypatch.setattr(process, "stop_event_for_signals", lambda: None)
    monkeypatch.setattr(process, "reserve_descriptors", lambda open_files: 10)
    cluster = ClusterOptionsWithoutLogin(ca_file=path if name == "--ca-file" else None)
    with pytest.raises(CommandFailed) as failure:
        serve(bind="127.0.0.1:0", cluster=cluster)
    assert failure.value.message.startswith(f"{name} {path} ")
