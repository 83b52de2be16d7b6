"""The command line at a closed cluster. Commands run in this process: there are hundreds."""

from __future__ import annotations

import getpass
import json
import os
import shlex
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from streamlog.cli import completion
from streamlog.cli.main import main
from streamlog.client import Admin, ConnectionLost
from streamlog.client.connections import process
from tests.integration.secure_client.conftest import ClosedNode

Typed = Callable[..., Any]


@pytest.fixture
def typed(
    node: ClosedNode,
    name: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> Typed:
    """Runs a line with the admin's profile, and gives what it prints; % stands for `name`."""

    def run(line: str, code: int = 0) -> Any:
        monkeypatch.setattr(sys, "argv", ["streamlog", *shlex.split(line.replace("%", name))])
        with pytest.raises(SystemExit) as end:
            main()
        out, err = (text.replace(name, "%") for text in capfd.readouterr())
        assert (end.value.code or 0) == code, f"{line}: {out}{err}"
        return json.loads(out) if line.endswith("-o json") else out + err

    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("GRPC_VERBOSITY", "NONE")
    monkeypatch.setattr(process, "END_TIMEOUT_S", 0)
    monkeypatch.chdir(node.cluster.directory)
    run(
        f"profile create p -b {node.tls} --ca-file certs/ca.crt --user admin --password-file admin.password"
    )
    monkeypatch.chdir(tmp_path)
    return run


def test_a_user_from_creation_to_deletion(typed: Typed) -> None:
    assert typed("user create % --save-to one --dry-run") == "would add: user %\n"
    assert not Path("one").exists()
    said = typed("user create % --role %s --save-to one")
    assert said == "added: role %s of %\nadded: user %\npassword file: one\n"
    assert Path("one").stat().st_mode & 0o777 == 0o600
    assert typed("access whoami --user % --password-file one -o json")["roles"] == ["%s"]
    assert "USER_EXISTS" in typed("user create % --save-to two", 1)
    assert not Path("two").exists()
    assert "one exists" in typed("user password % --save-to one --yes", 2)
    assert "changed: user %" in typed("user password % --save-to two --yes")
    assert "AUTHENTICATION_FAILED" in typed("topic list --user % --password-file one", 1)
    Path("one").chmod(0o644)
    assert "chmod 600 one" in typed("user password % --new-password-file one --yes", 2)
    assert "chmod 600" in typed("topic list --user % --password-file one", 2)
    assert {"user": "%", "password": True, "keys": 0, "roles": ["%s"]} in typed("user list -o json")
    assert "would remove: role %s of %" in typed("user delete %", 2)
    assert typed("user delete % --yes") == "removed: role %s of %\nremoved: user %\n"
    assert "there is no user" in typed("user describe %", 1)


def test_passwords_from_a_terminal_and_a_pipe(
    typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = iter(["one", "other", "sécret", "sécret", "sécret"])
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr(getpass, "getpass", lambda _: next(answers))
    assert "differ" in typed("user create % --prompt", 2)
    assert typed("user create % --prompt") == "added: user %\n"
    assert "User:%" in typed("access whoami --user %")
    source, sink = os.pipe()
    os.write(sink, "sécret\n".encode())
    os.close(sink)
    assert "User:%" in typed(f"access whoami --user % --password-file /dev/fd/{source}")
    os.close(source)


def test_keys_roles_acls_and_quotas(typed: Typed) -> None:
    typed("user create % --no-password")
    made = typed("key create % --expires-in 1h --description shop -o json")
    (key,) = typed("key list % -o json")
    assert made["added"] == [{"kind": "key", **key}]
    typed("role assign % %")
    assert typed("acl allow role:% --producer --consumer --topic % --group g --prefix") == (
        "added: allow Role:% READ on groups that begin with 'g'\n"
        "added: allow Role:% READ on topics that begin with '%'\n"
        "added: allow Role:% WRITE on topics that begin with '%'\n"
    )
    assert "nothing to change" in typed("role assign % %")
    typed("acl deny % --operation WRITE,delete --topic %1")
    assert [len(typed(f"acl list {which} -o json")) for which in ("%", "Role:% --topic %2")] == [
        2,
        2,
    ]
    rows = {row["operation"]: row for row in typed("access check --user % --topic %1 -o json")}
    assert [name for name in rows if rows[name]["allowed"]] == ["READ", "DESCRIBE"]
    assert "deny User:% WRITE on topic '%1'" in typed("access check --topic %1 --login admin")
    typed("acl delete % --operation write --topic %1 --deny")
    typed("quota set % --produce 1MiB --calls 100")
    assert typed("quota set % --fetch 2KB --calls 0").endswith(
        "added: quota of % produce_bytes_per_second=1048576 fetch_bytes_per_second=2000\n"
    )
    described = typed("user describe % -o json")
    assert (len(described["acls"]), described["keys"]) == (4, [key])
    assert described["quota"] in typed("quota list -o json")
    assert {"role": "%", "acls": 3, "members": ["%"]} in typed("role list -o json")
    assert made["token"] not in typed("user describe %") + typed(f"key delete {made['token']}", 2)
    for line in (
        "quota delete %",
        "role unassign % %",
        "role delete % -y",
        f"key delete {key['key']} -y",
    ):
        assert typed(f"{line} --dry-run").replace("would remove", "removed") == typed(line)
        assert "there is no" in typed(line, 1)


def test_mistakes_say_what_to_do(typed: Typed, node: ClosedNode) -> None:
    for line, code, words in [
        ("acl allow admin --producer", 2, "name a resource"),
        ("acl allow admin --topic t", 2, "name an operation"),
        ("acl allow admin --topic 't*' --consumer", 2, "'t' with --prefix"),
        ("acl allow admin --topic t --group g --producer", 2, "a group has no operation write"),
        (
            "acl deny admin --group g --operation read,create",
            2,
            "its operations are read, delete, describe",
        ),
        ("acl allow admin --topic t --operation reed", 2, "use one of all, read"),
        ("acl allow nobody --topic t --consumer", 1, "there is no user nobody"),
        ("role unassign admin admin", 1, "could not change"),
        ("key create admin --expires-in 90", 2, "with a unit"),
        ("key create admin --save-to no/where", 2, "nothing was changed"),
        ("quota set admin", 2, "name a rate"),
        ("quota set admin --produce 5M", 2, "such as 500KB"),
        ("user create 'a b'", 1, "[a-zA-Z0-9._@-]"),
        ("user create a --prompt --no-password", 2, "only one of"),
        ("topic list --user other", 2, "give --password-file"),
        ("topic list --ca-file none", 2, "--ca-file"),
        ("topic list --node-certs-dir none", 2, "certs.dir"),
        ("profile create q -b 127.0.0.1:1 --token-file none", 2, "--token-file"),
        (f"topic list -b {node.clear}", 1, "requires a login; give --user"),
        (f"topic list -b {node.mtls}", 1, "give the cluster's CA as --ca-file"),
    ]:
        assert words in typed(line, code)


def test_a_change_that_is_in_doubt_says_so(typed: Typed, monkeypatch: pytest.MonkeyPatch) -> None:
    """A password that may be in force is kept, and nodes that lag are named."""
    alter = Admin.alter_access

    async def unanswered(admin: Admin, **options: Any) -> None:
        await alter(admin, **options)
        raise ConnectionLost("cut", indefinite=True)

    async def lagging(admin: Admin, **options: Any) -> Any:
        return replace(await alter(admin, **options), unconfirmed_node_ids=(3,))

    monkeypatch.setattr(Admin, "alter_access", unanswered)
    assert "the password is in kept" in typed("user create % --save-to kept", 1)
    typed("access whoami --user % --password-file kept")
    monkeypatch.setattr(Admin, "alter_access", lagging)
    assert "node 3 has not confirmed" in typed("user delete % -y")


LEAST = {
    "write --topic %": ["produce % --file lines", "bench produce --topic % --records 10"],
    "read --topic %": [
        "consume % --from start:end",
        "consume % --from -1 --exit",
        "export % --to out.parquet",
        "query 'select n from %'",
        "bench consume --topic %",
    ],
    "describe --topic %": ["topic describe %", "offsets %"],
    "create --topic %2": ["topic create %2"],
    "alter-configs --topic %": ["topic alter % --set retention.ms=1d"],
    "alter --topic %": ["topic add-partitions % 2 -y"],
    "delete --topic %": ["topic trim % --before end -y", "topic delete % -y"],
    "read --topic % --group %": ["consume % --group % --exit", "group reset % --to start -y"],
    "describe --group %": ["group describe %"],
    "delete --group %": ["group delete % -y"],
    "read,delete --topic % --group %": ["group delete-offsets % --topic % -y"],
    "alter-configs --subject %": ["schema config % --compatibility FULL"],
    "describe --cluster": ["cluster status", "node list", "user list", "access check --cluster"],
    "alter --cluster": [
        "cluster rebalance -y",
        "quota set % --calls 999",
        "topic alter % -r 1 --no-wait",
    ],
    "alter --cluster --topic %": ["partition move %/0:1"],  # it describes the topic, too
}


@pytest.mark.parametrize("grant", LEAST)
def test_commands_need_the_grants_of_their_rule_and_no_more(typed: Typed, grant: str) -> None:
    Path("lines").write_text("a record\n")
    typed("user create % --no-password")
    typed("key create % --save-to key")
    if "--group" in grant:
        typed("group reset % --topic % --to start --create -y")
    for line in LEAST[grant]:
        assert "PERMISSION_DENIED" in typed(f"{line} --token-file key", 1)
    typed(f"acl allow % --operation {grant}")
    for line in (*LEAST[grant], "topic list", "group list --lag"):
        typed(f"{line} --token-file key")


def test_certificates_go_before_the_login_of_the_profile(typed: Typed, node: ClosedNode) -> None:
    certs = node.cluster.certs
    assert "Node:1" in typed(f"access whoami --node-certs-dir {certs}/node-1")
    assert '"n"' in typed(f"consume % --from start:end --node-certs-dir {certs}/node-1")
    pair = f"--cert-file {certs}/client-admin/client.crt --key-file {certs}/client-admin/client.key"
    assert "certificate" in typed(f"access whoami -b {node.mtls} --profile p {pair}")


@pytest.mark.usefixtures("typed")
def test_completion_logs_in_and_never_asks(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(completion, "CLUSTER_TIMEOUT_S", 60)
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr(getpass, "getpass", pytest.fail)
    context: type = SimpleNamespace
    assert completion.complete_topics(context(params={}), name) == [name]
    assert completion.complete_topics(context(params={"user": "other"}), name) == []


def test_an_acl_for_a_missing_topic_gets_a_note(typed: Typed) -> None:
    typed("user create % --no-password")
    assert "note" not in typed("acl allow % --producer --topic % --topic '*'")
    said = typed("acl allow % --producer --topic %x")
    assert "added: allow" in said
    assert "note: you can see no topic '%x' (did you mean '%'?)" in said
