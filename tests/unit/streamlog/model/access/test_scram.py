"""SCRAM against the example of RFC 7677, against Kafka's client, and against a false node."""

import socket
import struct
from base64 import b64decode, b64encode

import pytest
from confluent_kafka import Producer

from streamlog.model.access import scram

SALT = b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
NONCE = b"rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
CLIENT_FIRST = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
SERVER_FIRST = b"r=" + NONCE + b",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
CLIENT_FINAL = b"c=biws,r=" + NONCE + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
SERVER_FINAL = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="


def new_client():
    return scram.ScramClient(scram.SHA_256, "user", b64decode(NONCE[:20]))


def test_the_client_says_what_the_rfc_does_and_checks_the_node():
    client = new_client()
    assert client.first_message == CLIENT_FIRST
    salted = scram.salted_password(scram.SHA_256, "pencil", *client.read_challenge(SERVER_FIRST))
    assert client.final_message(salted) == CLIENT_FINAL
    client.verify(SERVER_FINAL)
    with pytest.raises(scram.ScramFailed):
        client.verify(SERVER_FINAL.replace(b"6", b"7"))


def test_the_node_says_what_the_rfc_does(monkeypatch):
    # The example's nonce is no base64.
    monkeypatch.setattr(scram, "b64encode", lambda data: b64encode(data) if data else NONCE[20:])
    server = scram.ScramServer(CLIENT_FIRST)
    assert (
        server.first_message(scram.derive_credential(scram.SHA_256, "pencil", SALT, 4_096), b"")
        == SERVER_FIRST
    )
    assert server.final_message(CLIENT_FINAL) == SERVER_FINAL


@pytest.mark.parametrize(("old", "new"), [(b"4096", b"1"), (b"4096", b"999999999"), (b"rOp", b"x")])
def test_a_false_node_gets_no_weak_proof_and_costs_no_time(old, new):
    with pytest.raises(scram.ScramFailed):
        new_client().read_challenge(SERVER_FIRST.replace(old, new))


@pytest.mark.parametrize("header", [b"n,a=admin,", b"p=tls-unique,,", b"n,,m=must,"])
def test_what_the_node_does_not_do_is_refused(header):
    with pytest.raises(scram.ScramFailed):
        scram.ScramServer(header + CLIENT_FIRST[3:])


@pytest.mark.parametrize("mechanism", scram.MECHANISMS)
def test_the_stored_credential_serves_librdkafka(mechanism):
    """Around it stands only as much of Kafka's protocol as leads to a login."""
    metadata, handshake, versions, authenticate = 3, 17, 18, 36
    credential = scram.derive_credential(mechanism, "pässword ²", SALT)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        kafka = Producer(
            {
                "bootstrap.servers": f"127.0.0.1:{listener.getsockname()[1]}",
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": mechanism,
                "sasl.username": "alice",
                "sasl.password": "pässword ²",
                "enable.sparse.connections": False,
                "log_level": 0,
            }
        )
        with listener.accept()[0] as connection, connection.makefile("rb") as requests:
            connection.settimeout(60)

            def take(api):
                data = requests.read(int.from_bytes(requests.read(4)))
                assert int.from_bytes(data[:2]) == api
                return data[4:8], data[14 + int.from_bytes(data[8:10]) :]

            def answer(number, body):
                connection.sendall(struct.pack(">i4sh", 6 + len(body), number, 0) + body)

            def step(number, message):
                answer(number, struct.pack(">hi", -1, len(message)) + message)

            apis = ((metadata, 1), (handshake, 1), (versions, 3), (authenticate, 0))
            offered = b"".join(struct.pack(">hhhx", api, 0, newest) for api, newest in apis)
            answer(take(versions)[0], b"\5" + offered + bytes(5))
            answer(take(handshake)[0], struct.pack(">ih13s", 1, 13, mechanism.encode()))
            number, message = take(authenticate)
            server = scram.ScramServer(message)
            step(number, server.first_message(credential, bytes(24)))
            number, message = take(authenticate)
            step(number, server.final_message(message))
            take(metadata)  # It has verified the node's proof, too.
        del kafka
