"""Which credentials a command uses."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from streamlog.cli import profiles
from streamlog.cli.access.acl_options import ResourceOptions
from streamlog.cli.access.check import check_access
from streamlog.cli.security import merge_security_settings
from streamlog.cli.target import resolve_target
from streamlog.client import ClientError
from streamlog.client.security import NON_SECRET_SETTINGS
from streamlog.model.access.client_options import SECURITY_OPTION_HELP
from streamlog.model.command_failure import CommandFailed
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.node.process.resolved_settings import unknown_variable_notes
from streamlog.node.process.setting_names import setting_environment_variable

LOGIN = {"user": "admin", "password_file": "p"}


@pytest.mark.parametrize(
    ("options", "variables", "found"),
    [
        ({}, {"STREAMLOG_USER": ""}, LOGIN),
        ({"user": "admin"}, {}, LOGIN),
        ({"user": "bob"}, {}, {"user": "bob"}),
        ({"user": "bob"}, {"STREAMLOG_TOKEN_FILE": "t"}, {"user": "bob"}),
        ({"token_file": "o"}, {"STREAMLOG_TOKEN_FILE": "t"}, {"token_file": "o"}),
        ({"cert_file": "c"}, {}, {"cert_file": "c"}),
    ],
)
def test_another_identity_inherits_the_ca_only(options: Any, variables: Any, found: Any) -> None:
    assert merge_security_settings(options, variables, {"ca_file": "ca", **LOGIN}) == {
        "ca_file": "ca",
        **found,
    }


@pytest.mark.parametrize(
    ("bootstrap", "named", "used"),
    [
        (None, None, "a"),
        ("h:1", None, "a"),
        ("h:3", None, "c"),
        ("h:2", None, None),
        ("h:1,h:9", None, None),
        ("h:9", "b", "b"),
    ],
)
def test_credentials_go_to_their_profiles_addresses_only(
    tmp_path: Path, bootstrap: Any, named: Any, used: Any
) -> None:
    environment, known = {"XDG_CONFIG_HOME": str(tmp_path)}, profiles.Profiles()
    for name, own in {"a": "h:1", "b": "h:1,h:2", "c": "h:2,h:3"}.items():
        known = known.with_profile(name, own, use=False, security={"user": name})
    profiles.save_profiles(profiles.profiles_file(environment), known)
    assert resolve_target(bootstrap, named, environment).profile_security.get("user") == used


@pytest.mark.parametrize(
    ("line", "words"),
    [('ca-file = "c"', "ca_file"), ('password = "x"', "password_file"), ("user = 1", "quoted")],
)
def test_a_mistake_in_a_profile_is_named(tmp_path: Path, line: str, words: str) -> None:
    (tmp_path / "file").write_text(f'[profiles.a]\nbootstrap = "h:1"\n{line}')
    with pytest.raises(CommandFailed, match=words):
        profiles.load_profiles(tmp_path / "file")


def test_a_node_takes_no_variable_of_clients_for_a_setting() -> None:
    assert SECURITY_OPTION_HELP.keys() == {*NON_SECRET_SETTINGS}
    variables = {
        setting_environment_variable(key): "x" for key in (*NON_SECRET_SETTINGS, "node_certs_dir")
    }
    assert unknown_variable_notes(variables) == []
    assert variables.keys().isdisjoint(map(setting_environment_variable, NODE_SETTINGS))


@pytest.mark.parametrize("reason", ["AUTHENTICATION_FAILED", "AUTHENTICATION_REQUIRED"])
def test_access_check_names_its_own_login_option(reason: str) -> None:
    admin = AsyncMock()
    admin.check_access.side_effect = ClientError("refused", reason=reason)
    with pytest.raises(CommandFailed, match="--login NAME"):
        asyncio.run(check_access(admin, "alice", options=ResourceOptions(topics=["orders"])))
