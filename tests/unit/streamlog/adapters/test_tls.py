"""Certificate files as careless hands leave them, at a node's start and while it runs."""

from __future__ import annotations

import asyncio
import codecs
import logging
import os
import ssl
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from streamlog.adapters.secret_file import FILE_BYTES_MAX
from streamlog.adapters.tls import certificates as tls
from streamlog.adapters.tls.certificates import NodeCertificates, node_id_in_uris
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.tools.certs import authority, directory


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, init_certificates) -> NodeConfig:
    """Of node 1, whose certs.dir is the working directory."""
    init_certificates(tmp_path, {1: ["127.0.0.1"], 2: ["127.0.0.1"]})
    monkeypatch.chdir(tmp_path / "node-1")
    return NodeConfig(certs_dir=".")


def refusal(config: NodeConfig) -> str:
    with pytest.raises(StreamlogError) as caught:
        NodeCertificates(config)
    assert "-----" not in caught.value.message
    return caught.value.message


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"peer.key.file": "none"}, "peer.key.file: none cannot be read: No such file"),
        ({"peer.ca.file": ".."}, "peer.ca.file: .. is not a regular file"),
        ({"tls.cert.file": "server.key", "tls.key.file": "server.crt"}, "are the two swapped?"),
        ({"tls.key.file": "peer.key"}, "does not match the key in peer.key: key values mismatch"),
        (
            {"peer.ca.file": "ca.crt"},
            "with the CAs of ca.crt: the certificate is from a CA that is not trusted",
        ),
        ({"tls.ca.file": "peer-ca.crt"}, "tls.cert.file: ./server.crt fails a handshake"),
        ({"tls.client.ca.file": "peer.key"}, "tls.client.ca.file: peer.key is not a certificate"),
        ({"peer.cert.file": "server.crt"}, "is not the certificate of a node"),
        ({"certs.dir": "../node-2"}, "is the certificate of node 2, and node.id is 1"),
    ],
)
@pytest.mark.usefixtures("config")
def test_the_wrong_file_is_named(settings: dict[str, str], words: str) -> None:
    """With its setting and what is wrong."""
    assert words in refusal(NodeConfig.from_text({"certs.dir": ".", **settings}))


def test_a_key_that_is_none(config: NodeConfig) -> None:
    """Nobody is asked for a passphrase, and no pipe is waited for."""
    encrypted = authority.new_key().private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"secret"),
    )
    for content, words in (
        (Path("peer.key").read_bytes()[:90], "does not match the key"),
        (b"", "is empty"),
        (b"\xff\x00", "is not a private key in PEM"),
        (encrypted, "without a passphrase"),
        (bytes(FILE_BYTES_MAX + 1), "is larger than"),
    ):
        Path("peer.key").write_bytes(content)
        assert words in refusal(config)
    os.mkfifo("pipe")
    assert "is not a regular file" in refusal(replace(config, peer_key_file="pipe"))


def test_a_key_that_others_can_read_is_refused(config: NodeConfig) -> None:
    """With the command to type; the group may."""
    Path("server.key").chmod(0o644)
    assert refusal(config).endswith("(mode 644): chmod 600 ./server.key")
    Path("server.key").chmod(0o440)
    assert "-----" not in repr(vars(NodeCertificates(config)))


def test_a_certificate_that_others_would_refuse(config: NodeConfig, tmp_path: Path) -> None:
    """It has expired, or is for servers only."""
    ca = directory.load_ca(tmp_path, "peer-ca")
    for usages, days, words in (
        (authority.PEER_USAGES, -1, "expired at 20"),
        (authority.SERVER_USAGES, 1, "purpose"),
    ):
        pair = authority.issue_certificate(
            ca, "n", usages, node_id=1, validity=timedelta(days=days)
        )
        directory.write_key_and_certificate(Path("peer"), pair)
        assert words in refusal(config)


@pytest.mark.filterwarnings("ignore")
def test_a_damaged_certificate_in_a_bundle(config: NodeConfig) -> None:
    """It is refused or not used. Any other exception would end the reloads for good."""
    good = Path("peer-ca.crt").read_text()
    whole = ssl.PEM_cert_to_DER_cert(good)
    tag = whole.rindex(b"streamlog peer CA") - 2  # of the subject
    for kind in range(32):
        damaged = whole[:tag] + bytes([kind, whole[tag + 1], 0xFF]) + whole[tag + 3 :]
        Path("peer-ca.crt").write_text(good + ssl.DER_cert_to_PEM_cert(damaged))
        with suppress(StreamlogError):
            tls.load_peer_tls(config)


def test_files_that_went_through_windows(config: NodeConfig) -> None:
    """A byte order mark and CRLF."""
    for path in Path().iterdir():
        path.write_bytes(codecs.BOM_UTF8 + path.read_bytes().replace(b"\n", b"\r\n"))
    assert NodeCertificates(config).listener_tls().key.startswith(b"-----BEGIN")


def test_a_certificate_names_one_node() -> None:
    """In one way; other URIs may stand beside it."""
    assert node_id_in_uris(["spiffe://example/a", "streamlog:node:12"]) == 12
    for ends in ([], ["1", "2"], ["0"], ["01"], ["1x"], ["1\n"], ["9" * 5_000]):
        assert node_id_in_uris(f"streamlog:node:{end}" for end in ends) is None


async def test_the_last_good_set_stays(
    config: NodeConfig, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """While a copy is half done. The log says so once, and the other set is renewed all the same."""
    caplog.set_level(logging.INFO, tls.__name__)
    certificates = NodeCertificates(config)
    peer, listener = certificates.peer, certificates.listener
    await certificates.reload()
    assert certificates.listener is listener
    directory.renew(tmp_path)
    pair = authority.issue_certificate(
        directory.load_ca(tmp_path, "peer-ca"), "n", authority.PEER_USAGES, node_id=1
    )
    (tmp_path / "node-1/peer.key").write_bytes(pair.key_pem)
    for _ in range(2):
        await certificates.reload()
    assert (certificates.peer is peer, certificates.listener is listener) == (True, False)
    assert caplog.messages == ["certificate_reload_failed", "certificate_reloaded"]
    (tmp_path / "node-1/peer.crt").write_bytes(pair.certificate_pem)
    await certificates.reload()
    assert certificates.peer != peer


@pytest.mark.parametrize("asked", [True, False])
async def test_files_are_read_again_in_time_or_when_asked(
    config: NodeConfig,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    asked: bool,
) -> None:
    """And a certificate in the last part of its life is warned of, once."""
    monkeypatch.setattr(tls, "RELOAD_INTERVAL_S", 3_600 if asked else 0.01)
    certificates, looked = NodeCertificates(replace(config, peer_tls="off")), asyncio.Event()
    keeping = asyncio.ensure_future(certificates.reload_forever(looked.set))
    await looked.wait()
    assert not certificates.describe().renewal_due
    directory.renew(tmp_path, timedelta(minutes=10))
    if asked:
        certificates.reload_soon()
    async with asyncio.timeout(60):
        while not certificates.describe().renewal_due:
            await asyncio.sleep(0.01)
    keeping.cancel()
    await certificates.reload()
    assert caplog.messages.count("certificate_expiring") == 1


@pytest.mark.parametrize(
    ("advertised", "before", "after", "is_taken"),
    [
        ("127.0.0.1", "127.0.0.1", "other.example", False),
        ("a.example.com", "a.example.com", "b.example.com", False),
        ("a.example.com", "a.example.com", "A.example.com", True),
        ("proxy.example.com", "a.example.com", "b.example.com", True),
    ],
)
async def test_a_reload_must_not_lose_an_advertised_host(
    tmp_path, caplog, init_certificates, advertised, before, after, is_taken
):
    def install(host):
        pair = authority.issue_certificate(
            directory.load_ca(tmp_path, "ca"), "n", authority.SERVER_USAGES, hosts=[host]
        )
        (tmp_path / "node-1/server.key").write_bytes(pair.key_pem)
        (tmp_path / "node-1/server.crt").write_bytes(pair.certificate_pem)

    init_certificates(tmp_path, {1: ["127.0.0.1"]})
    install(before)
    config = NodeConfig(certs_dir=str(tmp_path / "node-1"), advertised=f"{advertised}:9092")
    certificates = NodeCertificates(config)
    held = certificates.listener
    install(after)
    await certificates.reload()
    assert (certificates.listener is not held) == is_taken
    reasons = [each.reason for each in caplog.records if each.msg == "certificate_reload_failed"]
    assert [f"advertised host {advertised}" in each for each in reasons] == [True] * (not is_taken)
    assert NodeCertificates(config).listener != held  # A start accepts the new certificate.
