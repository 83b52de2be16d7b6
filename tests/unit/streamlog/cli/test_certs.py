"""`streamlog certs`, with OpenSSL's strict handshake as the judge of what it makes."""

import json
import os
import shutil
import ssl
from contextlib import chdir, suppress
from datetime import timedelta
from itertools import count, product
from pathlib import Path

import pytest

from streamlog.model.command_failure import CommandFailed
from streamlog.tools.certs import authority, directory, files
from tests.support.command_trees import command_tree, invoke_command

ROOT = Path("certs")
NODE = ROOT / "node-1"
INIT = "init certs --node 1=One.test,127.0.0.1,[::1] --client ann"
STEPS = ("trust", "reissue", "drop")


def certs(line):
    return invoke_command(command_tree("certs"), f"certs {line}", catch_exceptions=False)


def contents():
    return {path: path.read_bytes() for path in ROOT.rglob("*") if path.is_file()}


def handshake(server, client, ca="ca.crt", host="one.test"):
    """Mutual TLS between two pairs of files, each trusting the CA file beside it."""
    contexts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context, stem in zip(contexts, (server, client), strict=True):
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.load_cert_chain(f"{stem}.crt", f"{stem}.key")
        context.load_verify_locations(stem.with_name(ca))
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    serving = contexts[0].wrap_bio(up, down, server_side=True)
    for end in [contexts[1].wrap_bio(down, up, server_hostname=host), serving] * 3:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return serving.getpeercert()


def talk(*roots):
    for one, other in product(roots, repeat=2):
        handshake(one / "node-1/server", other / "client-ann/client")
        handshake(one / "node-1/peer", other / "node-1/peer", "peer-ca.crt")


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    with chdir(folder := tmp_path_factory.mktemp("original")):
        assert certs(INIT).exit_code == 0
    return folder / ROOT


@pytest.fixture(autouse=True)
def made(original, tmp_path, monkeypatch):
    """Give the test its own copy of the files, with their permissions."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(original, ROOT, symlinks=True)


def test_certificates_name_their_holders():
    for host in ("one.test", "127.0.0.1", "::1"):
        client = handshake(NODE / "server", ROOT / "client-ann/client", host=host)
        assert client["subject"] == ((("commonName", "ann"),),)
    peer = handshake(NODE / "peer", NODE / "peer", "peer-ca.crt")
    assert ("URI", "streamlog:node:1") in peer["subjectAltName"]


def test_a_certificate_serves_one_purpose():
    """A client is no node, and a listener no client."""
    shutil.copy(NODE / "peer-ca.crt", ROOT / "client-ann")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(NODE / "peer", ROOT / "client-ann/client", "peer-ca.crt")
    with pytest.raises(ssl.SSLCertVerificationError, match="purpose"):
        handshake(NODE / "server", NODE / "server")


def test_keys_are_private():
    keys = [path for path, content in contents().items() if b"PRIVATE KEY" in content]
    assert [path.stat().st_mode & 0o777 for path in keys] == [0o600] * 5


def test_init_adds_and_overwrites_nothing():
    before = contents()
    assert json.loads(certs(f"{INIT} --node 2=two -o json").stdout) == {"made": ["certs/node-2"]}
    assert before.items() < contents().items()
    handshake(NODE / "peer", ROOT / "node-2/peer", "peer-ca.crt")


def test_renewal_changes_leaf_certificates_only():
    directory.renew(ROOT, timedelta(days=-1))
    before = contents()
    certs("renew certs")
    changed = {path.name for path, _ in contents().items() - before.items()}
    assert changed == {"peer.crt", "server.crt", "client.crt"}
    talk(ROOT)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
def test_a_replaced_key_stays_readable_for_its_node():
    key = NODE / "peer.key"
    os.chown(key, 10001, 10002)
    key.chmod(0o640)
    for step in STEPS:
        certs(f"renew certs --rotate-ca {step}")
    assert (key.stat().st_uid, key.stat().st_gid, key.stat().st_mode) == (10001, 10002, 0o100640)


@pytest.mark.long
def test_rotation_keeps_neighbouring_steps_talking_and_revokes_old_keys():
    first = contents()
    for step in STEPS:
        before = shutil.copytree(ROOT, Path(f"before-{step}"))
        certs(f"renew certs --rotate-ca {step}")
        talk(before, ROOT)
        assert certs("show certs").exit_code == 0
    assert not first.items() & contents().items()
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(NODE / "peer", Path("before-reissue/node-1/peer"), "peer-ca.crt")


@pytest.mark.long
def test_an_interrupted_step_is_repeated_and_not_skipped(monkeypatch):
    """Ctrl-C before each file in turn."""

    def write(*arguments):
        if next(left) == 0:
            raise CommandFailed("interrupted")
        files.write_atomically(*arguments)

    monkeypatch.setattr(directory, "write_atomically", write)
    for step, following in zip(STEPS, ("reissue", "drop", "reissue"), strict=True):
        for written in count():
            left = count(written, -1)
            assert written < 20
            with suppress(CommandFailed):
                certs(f"renew certs --rotate-ca {step}")
                break
            with pytest.raises(CommandFailed, match="comes first"):
                certs(f"renew certs --rotate-ca {following}")
        talk(ROOT)


@pytest.mark.parametrize(("done", "step"), [(0, "reissue"), (0, "drop"), (1, "drop"), (2, "trust")])
def test_steps_out_of_order_change_nothing(done, step):
    for each in STEPS[:done]:
        certs(f"renew certs --rotate-ca {each}")
    before = contents()
    with pytest.raises(CommandFailed, match=f"{STEPS[done]}' comes first"):
        certs(f"renew certs --rotate-ca {step}")
    assert contents() == before


def test_no_certificate_outlives_its_ca():
    ca = authority.make_ca(validity=timedelta(days=100))
    (ROOT / "ca/ca.pem").write_bytes(ca.certificate_pem + ca.key_pem)
    with pytest.raises(CommandFailed, match="would outlive its CA"):
        certs("renew certs")


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("init certs", "at least one"),
        ("init certs --node host", "not ID=HOST"),
        ("init certs --node 0=host", "id of 1 to"),
        ("init certs --node 2=a --node 2=b", "twice"),
        *(
            (f"init certs --node 2={host}", "not a DNS name")
            for host in ("a:9092", "0.0.0.0", "10.0.0.256", "a,", "bücher.test", "a,3=b")
        ),
        ("init certs --node 2=a --node 1=other", "does not cover other"),
        ("init certs --client ../ann", "1 to 64"),
        (f"init certs --client {'a' * 65}", "1 to 64"),
        ("init certs/ca.crt --client bob", "cannot use the directory"),
        ("init certs/node-1 --client bob", "there is no certs/node-1/ca"),
        ("renew certs/node-1", "there is no certs/node-1/ca"),
        ("show nowhere", "no certificates"),
    ],
)
def test_bad_input_changes_nothing(line, words):
    before = contents()
    with pytest.raises(CommandFailed, match=words):
        certs(line)
    assert contents() == before


def test_show_tells_subject_and_names():
    file = NODE / "server.crt"
    file.write_text(file.read_text(), "utf-8-sig", newline="\r\n")
    (row,) = json.loads(certs(f"show {file} -o json").stdout)
    assert (row["subject"], row["problems"]) == ("CN=streamlog node 1", [])
    assert row["names"] == ["one.test", "127.0.0.1", "::1"]


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (lambda: directory.renew(ROOT, timedelta(days=-1)), "has expired"),
        (lambda: directory.renew(ROOT, timedelta(minutes=10)), "expires soon"),
        (lambda: shutil.copy(NODE / "peer.key", NODE / "server.key"), "key of another"),
        (lambda: shutil.copy(NODE / "peer.key", NODE / "peer.crt"), "holds no certificate"),
        (lambda: shutil.copy(NODE / "peer.crt", NODE / "peer.key"), "no unencrypted private key"),
        (lambda: shutil.copy(NODE / "ca.crt", NODE / "peer-ca.crt"), "no CA of peer-ca.crt"),
        (lambda: shutil.copytree(NODE, ROOT / "node-2"), "lacks the URI streamlog:node:2"),
        (lambda: (NODE / "peer.key").chmod(0o644), "chmod 600"),
        (lambda: (ROOT / "ca/ca.pem").chmod(0o644), "chmod 600"),
        ((NODE / "peer.key").unlink, "cannot read certs/node-1/peer.key"),
        ((NODE / "peer.crt").unlink, "cannot read certs/node-1/peer.crt"),
    ],
)
def test_show_tells_what_is_wrong(damage, words):
    damage()
    shown = certs("show certs")
    assert (shown.exit_code, words in shown.stdout) == (1, True), shown.stdout
