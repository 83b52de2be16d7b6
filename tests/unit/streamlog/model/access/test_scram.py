"""SCRAM against the example of RFC 7677, and against a false node."""

from base64 import b64decode, b64encode

import pytest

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
    assert client.first == CLIENT_FIRST
    salted = scram.salted_password(scram.SHA_256, "pencil", *client.challenge(SERVER_FIRST))
    assert client.final(salted) == CLIENT_FINAL
    client.verify(SERVER_FINAL)
    with pytest.raises(scram.ScramFailed):
        client.verify(SERVER_FINAL.replace(b"6", b"7"))


def test_the_node_says_what_the_rfc_does(monkeypatch):
    # The example's nonce is no base64.
    monkeypatch.setattr(scram, "b64encode", lambda data: b64encode(data) if data else NONCE[20:])
    server = scram.ScramServer(CLIENT_FIRST)
    assert server.first(scram.derive(scram.SHA_256, "pencil", SALT, 4_096), b"") == SERVER_FIRST
    assert server.final(CLIENT_FINAL) == SERVER_FINAL


@pytest.mark.parametrize(("old", "new"), [(b"4096", b"1"), (b"4096", b"999999999"), (b"rOp", b"x")])
def test_a_false_node_gets_no_weak_proof_and_costs_no_time(old, new):
    with pytest.raises(scram.ScramFailed):
        new_client().challenge(SERVER_FIRST.replace(old, new))


@pytest.mark.parametrize("header", [b"n,a=admin,", b"p=tls-unique,,", b"n,,m=must,"])
def test_what_the_node_does_not_do_is_refused(header):
    with pytest.raises(scram.ScramFailed):
        scram.ScramServer(header + CLIENT_FIRST[3:])
