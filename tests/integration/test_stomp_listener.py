"""A STOMP client logs in to a real node with a certificate."""

import asyncio
import socket
import ssl

from streamlog.tools.local_cluster import ADMIN, HOST, LISTENERS_VARIABLE, LocalCluster, free_ports
from tests.support.patience import PATIENCE_S


def answer(context, port, headers):
    """Connect with these headers, send a message as the admin, and return all that the node says."""
    send = f"SEND\ndestination:/topic/a\nuser-id:{ADMIN}\n\n\0DISCONNECT\nreceipt:r\n\n\0"
    with (
        socket.create_connection((HOST, port), PATIENCE_S) as plain,
        context.wrap_socket(plain, server_hostname=HOST) as secure,
    ):
        secure.sendall(f"CONNECT\naccept-version:1.2\n{headers}\n\0{send}".encode())
        received = b""
        while not (b"RECEIPT" in received or b"reason:" in received):
            piece = secure.recv(4_096)
            assert piece
            received += piece
        return received.decode()


def test_a_certificate_names_the_user_unless_there_is_a_passcode(tmp_path, monkeypatch):
    native, _, port = free_ports(3)
    monkeypatch.setenv(LISTENERS_VARIABLE, f"s=stomp-mtls@{HOST}:{port}")
    monkeypatch.setenv("STREAMLOG_HANDSHAKE_TIMEOUT_MS", "120000")
    cluster = LocalCluster(tmp_path, 1, [native], secure=True)
    try:
        asyncio.run(cluster.start())
        context = ssl.create_default_context(cafile=cluster.ca_file)
        folder = cluster.certs / f"client-{ADMIN}"
        context.load_cert_chain(folder / "client.crt", folder / "client.key")
        for headers in "", "login:\npasscode:\n", "login:other\n":
            assert "RECEIPT" in answer(context, port, headers)
        assert "AUTHENTICATION_FAILED" in answer(context, port, "login:guest\npasscode:guest\n")
    finally:
        cluster.kill_all()
