"""A node loads exactly the certificates that gRPC can serve, and clients say what is wrong."""

import asyncio
import ssl
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
from typer.testing import CliRunner

from streamlog.adapters.tls.certificates import NodeCertificates
from streamlog.cli.main import build
from streamlog.client import Admin, NodeDamage, Security, TlsFailed
from streamlog.client.connections import tls as client_tls
from streamlog.client.connections.grpc_transport import GrpcConnector
from streamlog.client.transport import TransportError
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.tools.certs.inspection import inspect
from streamlog.tools.doctor.checks import security
from streamlog.tools.doctor.facts import ClusterFacts
from tests.support.patience import PATIENCE_S
from tests.support.processes.openssl_certificates import KEYS, certify

pytestmark = pytest.mark.long

SUPPORTED = r"RSA \(2,048 bits or more\), ECDSA P-256 and ECDSA P-384"
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:"
P256 = "ECDSA P-256"
SETTINGS = {"tls.cert.file": "node.crt", "tls.key.file": "node.key", "tls.ca.file": "ca.crt"}
CA, NODE = Path("ca"), Path("node")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(client_tls, "DIAGNOSIS_TIMEOUT_S", PATIENCE_S)
    certify(CA)
    certify(NODE, ca=CA)


def content(name):
    return Path(name).read_bytes()


@asynccontextmanager
async def grpc_server(*, mutual=False):
    server = grpc.aio.server()
    pair = content("node.key"), content("node.crt")
    credentials = grpc.ssl_server_credentials([pair], content("ca.crt") if mutual else None, mutual)
    port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(None)


@asynccontextmanager
async def closing_server(context):
    """Serve with OpenSSL, as a proxy would, and close each connection."""

    async def close(reader, writer):
        if context is None:
            await reader.read(65_536)
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()

    async with await asyncio.start_server(close, "127.0.0.1", 0, ssl=context) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


async def grpc_can_serve():
    trust = grpc.ssl_channel_credentials(content("ca.crt"))
    with suppress(RuntimeError):  # gRPC cannot even load the certificate.
        async with grpc_server() as address, grpc.aio.secure_channel(address, trust) as channel:
            call: Any = channel.unary_unary("/no/method")
            with pytest.raises(grpc.RpcError) as answer:
                await call(b"", timeout=PATIENCE_S)
            return answer.value.code() is grpc.StatusCode.UNIMPLEMENTED
    return False


def refusal(settings=SETTINGS):
    try:
        NodeCertificates(NodeConfig.from_text(settings))
    except StreamlogError as error:
        return error.message
    return ""


@pytest.mark.parametrize(
    ("ca_key", "own_key", "options"),
    [
        *((P256, key, "") for key in KEYS),
        *((key, P256, "") for key in KEYS),
        *(("RSA", P256, options) for options in (f"{PSS}32", f"{PSS}max", "-sha3-256", "-sha512")),
        (P256, "RSA", "-addext keyUsage=keyEncipherment"),
    ],
)
async def test_a_node_loads_a_certificate_exactly_if_grpc_can_serve_it(ca_key, own_key, options):
    certify(NODE, own_key, certify(CA, ca_key), options)
    why = refusal()
    assert (not why) == await grpc_can_serve(), why
    if why and not options:
        assert f"key of the type {own_key if ca_key == P256 else ca_key}," in why
        assert "supported key types" in why


def test_a_certificate_for_clients_only_is_refused_even_without_its_ca():
    settings = {"tls.cert.file": "node.crt", "tls.key.file": "node.key"}
    assert refusal(settings) == ""
    certify(NODE, ca=CA, more="-addext extendedKeyUsage=clientAuth")
    assert "purpose" in refusal(settings)


def test_a_ca_of_clients_is_refused_only_where_grpc_would_verify_with_it():
    certify(Path("clients"), "Ed448")
    settings = SETTINGS | {"tls.client.ca.file": "clients.crt"}
    assert refusal(settings) == ""
    why = refusal(settings | {"listeners": "m=grpc-mtls@127.0.0.1:1"})
    assert why.startswith("tls.client.ca.file: clients.crt depends on the CA 'CN=clients'")


async def test_the_last_good_certificate_stays_when_a_renewed_one_is_refused(caplog):
    certificates = NodeCertificates(NodeConfig.from_text(SETTINGS))
    good = certificates.listener
    certify(NODE, "ECDSA P-521", CA)
    await certificates.reload()
    assert certificates.listener is good
    (failed,) = [each for each in caplog.records if each.msg == "certificate_reload_failed"]
    assert "ECDSA P-256 and ECDSA P-384" in failed.reason
    health = NodeDamage(1, 0, (), (), certificates.describe())
    (found,) = security.certificate_refused(ClusterFacts(0, health={1: health}))
    assert failed.reason in found.problem
    certify(NODE, "ECDSA P-256", CA)
    await certificates.reload()
    assert not certificates.describe().refused_certificate


def test_config_check_and_certs_show_find_it_before_a_node_does():
    Path("node.toml").write_text("".join(f'"{key}" = "{path}"\n' for key, path in SETTINGS.items()))
    assert CliRunner().invoke(build(["config"]), ["config", "check", "node.toml"]).exit_code == 0
    certify(NODE, "Ed25519", CA)
    checked = CliRunner().invoke(build(["config"]), ["config", "check", "node.toml"])
    assert checked.exit_code == 1
    assert "tls.cert.file: node.crt has a key of the type Ed25519" in checked.output
    assert "has a key of the type Ed25519" in str(inspect(Path("node.crt")))


async def assert_refused(address, words, **files):
    async with Admin(address, security=Security(ca_file="ca.crt", **files)) as admin:
        with pytest.raises(TlsFailed, match=f"{words}.*{SUPPORTED}") as caught:
            await admin.list_topics()
    assert "connections" not in str(caught.value)


@pytest.mark.parametrize("key", ["ECDSA P-521", "Ed25519"])
async def test_the_client_names_the_key_type_of_a_server_that_it_cannot_use(key):
    certify(NODE, key, CA)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("node.crt", "node.key")
    async with closing_server(context) as address:
        await assert_refused(address, f"its certificate has a key of the type {key}")


async def test_the_client_gives_both_causes_if_a_server_hangs_up_before_it_shows_a_certificate():
    async with closing_server(None) as address:
        channel = GrpcConnector(tls=client_tls.TlsFiles("ca.crt")).connect(address)
        with pytest.raises(TransportError, match=f"open.connections.*or one.*{SUPPORTED}"):
            await channel.unary("/no/method", b"", PATIENCE_S * 1_000)
        await channel.close()


@pytest.mark.parametrize("key", ["ECDSA P-521", "Ed25519"])
async def test_the_client_names_the_key_type_of_its_own_certificate(key):
    certify(Path("own"), key, CA)
    async with grpc_server(mutual=True) as address:
        words = f"cert_file has a key of the type {key}"
        await assert_refused(address, words, cert_file="own.crt", key_file="own.key")


async def test_the_client_keeps_its_last_good_certificate(monkeypatch):
    monkeypatch.setattr(client_tls, "REREAD_INTERVAL_MS", 0)
    files = client_tls.TlsFiles("ca.crt", "node.crt", "node.key")
    good = files.pem
    for key in ("Ed25519", "Ed448"):
        certify(NODE, key, CA)
        await files.refresh()
        assert files.pem is good
    with pytest.raises(ValueError, match=f"node.crt has a key of the type Ed448.*{SUPPORTED}"):
        await asyncio.to_thread(client_tls.TlsFiles, "ca.crt", "node.crt", "node.key")


def test_a_short_rsa_key_is_refused_with_the_supported_types(monkeypatch):
    monkeypatch.setitem(KEYS, "short", "rsa:1024")
    certify(NODE, "short", CA)
    assert "key too small; the supported key types are RSA (2,048 bits or more)" in refusal()
    assert "does not match" not in refusal()
