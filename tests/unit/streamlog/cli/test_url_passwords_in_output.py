"""Commands, the client and the node's log repeat no password of a URL."""

import logging
import sys
import zipfile
from contextlib import suppress
from io import BytesIO

import pytest

from streamlog.cli.main import main
from streamlog.client import Admin, ClientError
from streamlog.node.process.logs import LogEventFormatter
from streamlog.tools import debug_bundle

URL = "https://me:hunter2@127.0.0.1/x"
TEXTS = [
    "https://me:hun/hunter2@127.0.0.1/",
    "https://me:a@hunter2@127.0.0.1/",
    "https://127.0.0.1/?password=hunter2",
    "host=db password=hunter2",
]


@pytest.mark.parametrize(
    "words",
    [
        f"topic list -b {URL}",
        f"topic list {URL}",
        f"config show --bind {URL}",
        f"config show --oidc-issuer {URL} --oidc-audience a",
        f"config show --oidc-issuer {URL} --oidc-audience a -o json",
    ],
)
def test_a_command_shows_the_url_without_its_login(words, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["streamlog", *words.split()])
    monkeypatch.setattr("streamlog.client.connections.process.wait_for_grpc_shutdown", lambda: None)
    with suppress(SystemExit):
        main()
    shown = "".join(capsys.readouterr())
    assert "https://[redacted]@127.0.0.1/x" in shown
    assert "hunter2" not in shown


async def test_the_errors_of_the_client_have_no_password():
    with pytest.raises(ValueError, match=r"\[redacted\]@127.0.0.1/x' is not host:port"):
        Admin(URL)
    assert "hunter2" not in str(ClientError(f"no answer from {URL}"))


@pytest.mark.parametrize("text", TEXTS)
@pytest.mark.parametrize("as_json", [True, False])
def test_the_log_has_no_password_in_values_keys_or_tracebacks(text, as_json):
    failure = ValueError(text)
    fields = {"msg": "failed", "levelname": "ERROR", "reason": text, "labels": {text: 1}}
    record = logging.makeLogRecord({**fields, "exc_info": (ValueError, failure, None)})
    assert "hunter2" not in LogEventFormatter(1, as_json=as_json).format(record)


def test_the_debug_bundle_has_no_password():
    content = debug_bundle.zip_bundle(
        {"log": "\n".join(TEXTS), "settings.json": dict.fromkeys(TEXTS, URL)}
    )
    with zipfile.ZipFile(BytesIO(content)) as archive:
        assert not any(b"hunter2" in archive.read(name) for name in archive.namelist())
