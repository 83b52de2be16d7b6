"""What a careless user gives as `security` is refused when the client is made, and no secret shown."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
)

from streamlog.client import Client, Security
from streamlog.tools.certs import authority, directory, files
from tests.support.fakes.fake_nodes import FakeCluster

UNUSED = "127.0.0.1:1"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in "ba":
        directory.write_key_and_certificate(tmp_path / name, pair := authority.make_ca())
    for name, content in {
        "locked": pair.key.private_bytes(
            Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"x")
        ),
        "empty": b"",
        "lines": b"MARKER\nMARKER\n",
        "latin": "MARKERä".encode("latin-1"),
        "huge": b"",
    }.items():
        files.write_atomically(tmp_path / name, content, files.PRIVATE_MODE)
    files.write_atomically(tmp_path / "open", b"MARKER", files.PUBLIC_MODE)
    os.truncate("huge", 5 << 20)
    os.mkfifo("pipe")


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"ca_file": "none"}, "ca_file .*none cannot be read"),
        ({"ca_file": "."}, "not a regular file"),
        ({"ca_file": "a.key"}, "no certificates"),
        ({"ca_file": "empty"}, "no certificates"),
        ({"ca_file": "huge"}, "larger than"),
        ({"ca_file": ""}, "not a path"),
        ({"ca_file": "a.crt", "tls": False}, "tls is off"),
        ({"tls": "false"}, "True or False"),
        ({"cert_file": "a.crt"}, "give both"),
        ({"cert_file": "a.key", "key_file": "a.crt"}, "swapped"),
        ({"cert_file": "a.crt", "key_file": "b.key"}, "different pairs"),
        ({"cert_file": "a.crt", "key_file": "locked"}, "encrypted"),
        ({"cert_file": "a.crt", "key_file": "open"}, "chmod 600"),
        ({"cert_file": "a.crt", "key_file": "-----BEGIN MARKER"}, "not its content"),
        ({"user": "u"}, "needs a password"),
        ({"password": "MARKER"}, "without a user"),
        ({"user": "u", "password": b"MARKER"}, "of type bytes"),
        ({"user": "u", "password": "MARKER", "token": "MARKER"}, "with one"),
        ({"user": "u", "password": "MARKER", "mechanism": "PLAIN"}, "SCRAM-SHA-512"),
        ({"user": "u", "password_file": "open"}, "chmod 600"),
        ({"user": "u", "password_file": "empty"}, "is empty"),
        ({"user": "u", "password_file": "lines"}, "one line"),
        ({"user": "u", "password_file": "latin"}, "UTF-8"),
        ({"token": "Bearer MARKER"}, "without 'Bearer'"),
        ({"token_file": "lines"}, "one word"),
        ({"token_file": "pipe"}, "not a regular file"),
        ({"token_file": "slk_" + "MARKER" * 13}, "not its content"),
    ],
)
def test_a_mistake_is_named_without_the_secret(given: Any, words: str) -> None:
    with pytest.raises((TypeError, ValueError), match=words) as caught:
        Client(UNUSED, security=Security(**given))
    assert "MARKER" not in str(caught.value)


def test_no_secret_is_in_a_repr() -> None:
    assert "MARKER" not in repr([Security(user="u", password="MARKER"), Security(token="MARKER")])


def test_variables_count_when_nothing_else_is_given(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STREAMLOG_TLS", "maybe")
    with pytest.raises(ValueError, match=r"true and false \(from STREAMLOG_TLS"):
        Client(UNUSED)
    Client(UNUSED, security=Security())
    Client(UNUSED, environment=FakeCluster(UNUSED).environment())


def test_security_that_could_not_apply_is_refused() -> None:
    with pytest.raises(ValueError, match="its own transport"):
        Client(UNUSED, security=Security(tls=True), environment=FakeCluster(UNUSED).environment())
    with pytest.raises(ValueError, match="pass it to the Client"):
        Client(UNUSED).producer(security=Security(token="t"))
