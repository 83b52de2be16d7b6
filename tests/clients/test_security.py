"""The other tests run with TLS and an API key. Here: without them, and with wrong ones."""

import socket
import ssl

import pytest

from contract.clients import RUN_SECONDS_MAX, Program, ProgramFailed, run
from streamlog.tools.certs.authority import SERVER_USAGES, issue_certificate, make_ca
from streamlog.tools.certs.directory import load_ca, write_key_and_certificate
from tests.clients.running import Cluster, content, missing_numbers

HOST = "127.0.0.1"
HTTP2_PREFACE = b"PRI"


@pytest.fixture(scope="module")
def open_cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("open"), secure=False) as running:
        yield running


def test_clear_text(program, open_cluster, monkeypatch):
    for variable in ("STREAMLOG_CA_FILE", "STREAMLOG_TOKEN_FILE"):
        monkeypatch.delenv(variable, raising=False)
    name = program.parent.name
    ran = run(program, "plain", bootstrap=open_cluster.bootstrap, topic=name, name=name, records=20)
    assert missing_numbers(map(content, ran.records()), name, 20, ran.lines[-1]["resent"]) == []


def test_a_wrong_key_ends_it(program, cluster, monkeypatch, tmp_path):
    wrong = cluster.token[:-8] + "0" * 8
    (tmp_path / "token").touch(0o600)
    (tmp_path / "token").write_text(f"{wrong}\r\n")
    monkeypatch.setenv("STREAMLOG_TOKEN_FILE", str(tmp_path / "token"))
    with pytest.raises(ProgramFailed, match=r"(?i)AUTHENTICATION_FAILED|unauthenticated") as failed:
        run(program, "consume", bootstrap=cluster.bootstrap, topic="any", records=0, print=0)
    assert wrong not in str(failed.value)


@pytest.mark.parametrize("wrong", ["nothing", "CA", "host"])
def test_nothing_is_sent_to_a_server_with_a_wrong_certificate(program, cluster, tmp_path, wrong):
    """Seen at the server, because a program goes on trying for a minute."""
    ca = make_ca() if wrong == "CA" else load_ca(cluster.certs, "ca")
    hosts = ["other.test" if wrong == "host" else HOST]
    write_key_and_certificate(
        tmp_path / "server", issue_certificate(ca, "server", SERVER_USAGES, hosts=hosts)
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_alpn_protocols(["h2"])
    context.load_cert_chain(tmp_path / "server.crt", tmp_path / "server.key")
    with socket.create_server((HOST, 0)) as listener:
        listener.settimeout(RUN_SECONDS_MAX)
        address = f"{HOST}:{listener.getsockname()[1]}"
        with Program(program, "consume", bootstrap=address, topic="any", records=0, print=0):
            if wrong == "nothing":  # on a slow machine its first attempts may time out
                assert HTTP2_PREFACE in (first_bytes(listener, context) for _ in range(20))
            else:
                assert first_bytes(listener, context) == b""


def first_bytes(listener, context):
    connection, _ = listener.accept()
    connection.settimeout(RUN_SECONDS_MAX)
    try:
        with connection, context.wrap_socket(connection, server_side=True) as secured:
            return secured.recv(len(HTTP2_PREFACE))
    except (ssl.SSLError, ConnectionError):
        return b""
