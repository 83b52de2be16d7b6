"""Every reader of a small file gives the same result however it was saved, or names the cause."""

import codecs
import json
from dataclasses import replace
from pathlib import Path

import pytest

from streamlog.adapters.secret_file import read_password_file
from streamlog.adapters.tls.certificates import NodeCertificates
from streamlog.cli import profiles
from streamlog.cli.operators.assignments import read_assignments
from streamlog.client.connections.credential_files import read_password, read_token
from streamlog.client.connections.tls import TlsFiles
from streamlog.files.small_files import password_warning
from streamlog.gateways.sqs.keys import read_keys
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.node.process.resolved_settings import (
    check_settings,
    read_settings_file,
    resolve_settings,
)
from streamlog.tools.certs import directory
from streamlog.tools.kafka_import.properties import security_settings

SAVED = {
    "with a mark": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "utf-16-be": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "utf-16 without a mark": lambda text: text.encode("utf-16-le"),
    "utf-32": lambda text: text.encode("utf-32"),
    "blank lines": lambda text: f"\n{text}\n  \n\t\n".encode(),
    "no final newline": lambda text: text.rstrip("\n").encode(),
}
KEY = "slk_0123456789abcdef_" + "a" * 64
READERS = {
    "settings": (read_settings_file, 'rack = "Köln"\n[election]\ntimeout.ms = 900\n'),
    "profiles": (profiles.load_profiles, 'current = "a"\n[profiles.a]\nbootstrap = "h:1"\n'),
    "client password": (lambda path: read_password("file", path), "pass wört\n"),
    "node password": (lambda path: read_password_file("file", str(path)), "pass wört\n"),
    "token": (lambda path: read_token("file", path), f"{KEY}\n"),
    "gateway keys": (read_keys, f"# für den Shop\n{KEY}\n"),
    "properties": (security_settings, "security.protocol=SSL\nsasl.username=jörg\n"),
    "assignments": (
        lambda path: read_assignments(str(path)),
        json.dumps([{"topic": "t", "partition": 0, "nodes": [1]}], indent=1) + "\n",
    ),
}


@pytest.fixture
def saved(tmp_path):
    def save(content):
        (path := tmp_path / "file").touch(0o600)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return path

    return save


@pytest.mark.parametrize("how", SAVED)
@pytest.mark.parametrize("kind", READERS)
def test_the_editor_makes_no_difference(saved, kind, how):
    read, text = READERS[kind]
    expected = read(saved(text))
    assert expected
    assert read(saved(SAVED[how](text))) == expected


@pytest.mark.parametrize("password", [" a ", "   ", '"a"', "a\rb", "a\0b\0", "\ufeffa", "a\x1a"])
def test_a_line_of_utf_8_is_the_password_whatever_it_holds(saved, password):
    """Users may have been created with such passwords, so they are kept, with a warning."""
    path = saved(f"\ufeff{password}\r\n")
    assert read_password("file", path) == read_password_file("file", str(path)) == password
    assert password_warning(password)


def test_a_token_loses_the_quotes_that_the_windows_shell_leaves(saved):
    assert read_token("file", saved(f'"{KEY}" \r\n')) == KEY


@pytest.mark.parametrize(
    "text",
    [
        'bind = "127.0.0.1:1"\nbind.protocol = "grpc"\n',
        'bind.protocol = "grpc"\nbind = "127.0.0.1:1"\n',
        "bind = \u201c127.0.0.1:1\u201d # it\u2019s here\n'bind.protocol' = \u2018grpc\u2019\n",
        'bind\u00a0= "127.0.0.1:1"\n\u00a0\u00a0bind.protocol = "grpc\u201d  \n',
    ],
)
def test_slips_with_one_meaning_are_repaired_in_toml(saved, text):
    assert read_settings_file(saved(text)) == {"bind": "127.0.0.1:1", "bind.protocol": "grpc"}


def test_a_repair_leaves_the_inside_of_strings_alone(saved):
    text = 'rack = "\u201ca\u00a0b\u201d"\nbind = \u201ch:1\u201d\n'
    assert read_settings_file(saved(text)) == {"rack": "\u201ca\u00a0b\u201d", "bind": "h:1"}


@pytest.mark.parametrize(
    ("kind", "content", "words"),
    [
        ("settings", "node.id = 1\nbind = 127.0.0.1:9092\n", r"line 2.*in quotes"),
        ("settings", "election.timeout.ms = 2s", "in quotes"),
        ("settings", "insecure = True\n", "lower case"),
        ("settings", "node.id: 1\n", "not a colon"),
        ("settings", "```toml\nnode.id = 1\n```\n", "code fence"),
        ("settings", 'certs.dir = "C:\\certs"\n', "backslashes"),
        ("settings", "node.id =\n", "value is missing"),
        ("settings", "node.id = 1\nnode.id = 2\n", "twice"),
        ("settings", 'node.id = 1\n"node.id" = 2\n', "node.id is there twice"),
        ("settings", b'\nrack = "K\xf6ln"\n', r"not text in UTF-8 \(line 2\)"),
        ("settings", "{\\rtf1\\ansi node.id = 1}", "rich text"),
        ("node password", "one\ntwo\n", "must have one line"),
        ("properties", 'security.protocol="SSL"\n', "security.protocol .* is in quotes"),
        ("properties", "sasl.jaas.config=M username=\u201ca\u201d password=b;", "curly quotes"),
        ("assignments", "[{\u201ctopic\u201d: 1}]", "straight double quotes"),
        ("assignments", '[{"topic": 1},]', "no comma before"),
    ],
)
def test_other_slips_are_named(saved, kind, content, words):
    with pytest.raises((CommandFailed, StreamlogError, ValueError), match=words):
        READERS[kind][0](saved(content))


def test_properties_may_be_in_the_encoding_of_java(saved):
    assert security_settings(saved(b"sasl.username=j\xf6rg\n")) == {"sasl.username": "jörg"}


def test_variables_may_come_from_a_file_that_was_saved_on_windows():
    assert (
        resolve_settings({}, {"STREAMLOG_RACK": "a\r", "STREAMLOG_BIND": "\r"}, None).config.rack
        == "a"
    )


PASTED = {
    **SAVED,
    "indented": lambda text: "".join(f"  {line}\n" for line in text.splitlines()).encode(),
    "one line": lambda text: text.replace("\n", " ").encode(),
    "from JSON": lambda text: text.replace("\n", "\\n").encode(),
    "trailing spaces": lambda text: text.replace("\n", " \n").encode(),
}
REFUSED = {
    "cr": "carriage returns",
    **dict.fromkeys(("powershell", "utf-16-be", "utf-16 without a mark"), "saved as UTF-16"),
    "utf-32": "saved as UTF-32",
    **dict.fromkeys(("indented", "one line", "from JSON"), "a line of its own"),
}


@pytest.fixture
def certs(tmp_path, monkeypatch):
    directory.init(tmp_path, {1: ["127.0.0.1"]})
    monkeypatch.chdir(tmp_path / "node-1")
    return NodeConfig(certs_dir=".")


@pytest.mark.long
@pytest.mark.parametrize("how", PASTED)
def test_pem_files(certs, how):
    """A CA is always repaired. OpenSSL opens a certificate and its key itself."""

    def load():
        client = TlsFiles("ca.crt", "server.crt", "server.key")
        return NodeCertificates(certs).listener, client.pem

    expected = load()
    Path("ca.crt").write_bytes(PASTED[how](Path("ca.crt").read_text()))
    assert load() == expected
    for path in map(Path, ("server.crt", "server.key")):
        before = path.read_text()
        path.write_bytes(PASTED[how](before))
        if how in REFUSED:
            with pytest.raises(ValueError, match=f"{path}.*{REFUSED[how]}"):
                load()
            with pytest.raises(StreamlogError, match=f"{path}.*{REFUSED[how]}"):
                NodeCertificates(replace(certs))
        else:
            assert load() == expected
        path.write_text(before)


@pytest.mark.usefixtures("certs")
@pytest.mark.parametrize(
    ("text", "problems"),
    [
        ('certs.dir = "."\naudit.file = "audit.log"', []),
        ('certs.dir = "none"', ["certs.dir: none is not a directory"]),
        ('certs.dir = "."\ntls.key.file = "none"', ["tls.key.file: none cannot be read"]),
        ('certs.dir = "."\ntls.ca.file = "peer.key"', ["tls.ca.file: peer.key holds no certif"]),
        ('certs.dir = "."\npeer.tls = "off"\npeer.key.file = "unused"', []),
        ('admin.password.file = "ca.crt"', ["ca.crt holds a secret and is open to all users"]),
        ('admin.password.file = "."', ["is not a regular file"]),
        ('audit.file = "none/audit.log"', ["the directory none does not exist"]),
        ('node.id = 0\nadmin.password.file = "none"', ["node.id", "none cannot be read"]),
    ],
)
def test_config_check_reads_the_files_that_settings_name(saved, text, problems):
    path = saved(text)
    found = check_settings({}, {}, path).problems
    assert len(found) == len(problems), found
    for problem, words in zip(found, problems, strict=True):
        assert words in problem
        assert problem.endswith(f"(from file {path})")
    assert not Path("audit.log").exists()


@pytest.mark.usefixtures("certs")
def test_config_check_finds_what_a_directory_of_certificates_lacks(saved):
    Path("peer.key").unlink()
    Path("password").touch(0o600)
    Path("password").write_text("secret \n")
    found = check_settings({"admin.password.file": "password"}, {}, saved('certs.dir = "."'))
    assert [each.partition(":")[0] for each in found.problems] == ["peer.key.file"]
    assert "has a space" in found.notes[0]
