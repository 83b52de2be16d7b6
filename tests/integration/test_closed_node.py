"""One closed node as a real process: TLS on its listeners, OIDC, oversized requests, and its secrets."""

from __future__ import annotations

import asyncio
import base64
import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

import grpc
import jwt
import pytest

from streamlog.cli import entry
from streamlog.client import Admin, Security
from streamlog.client.errors import AuthenticationFailed
from streamlog.cluster.v1.metadata_pb2 import MetadataRecord
from streamlog.model import status_details
from streamlog.model.access import scram
from streamlog.model.access.entries import User, token_hash
from streamlog.model.settings.address import port_of
from streamlog.tools.certs import authority, directory, files
from streamlog.tools.local_cluster import HOST, LocalCluster, free_ports
from streamlog.v1.access_service_pb2 import WhoAmIResponse
from tests.support.fakes.oidc_provider import AUDIENCE, Provider, claims_of
from tests.support.patience import PATIENCE_S, PATIENT, until

MARKER = "Zq7marker"
OPTIONS = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]


class Node(LocalCluster):
    """With a listener for client certificates, HTTPS for operators, and an OpenID provider."""

    def __init__(self, folder: Path) -> None:
        bind, _, mutual = free_ports(3)
        super().__init__(folder, 1, [bind], secure=True)
        files.write_atomically(self.password_file, f"{MARKER}-admin".encode(), files.PRIVATE_MODE)
        self.mutual, self.provider = f"{HOST}:{mutual}", Provider()
        self.admin_pair = self.certs / "client-admin" / "client"
        self.settings = {
            "STREAMLOG_LISTENERS": f"certificates=grpc-mtls@{self.mutual}",
            "STREAMLOG_OPERATIONS_TLS": "true",
            "STREAMLOG_OIDC_ISSUER": self.provider.issuer,
            "STREAMLOG_OIDC_AUDIENCE": AUDIENCE,
            "STREAMLOG_OIDC_ROLES_CLAIM": "roles",
            "STREAMLOG_LOG_LEVEL": "debug",
        }

    def channel(self, address: str = "", pair: Path | None = None, ca: Path | None = None) -> Any:
        own = [pair.with_suffix(end).read_bytes() for end in (".key", ".crt") if pair]
        trust = grpc.ssl_channel_credentials((ca or self.ca_file).read_bytes(), *own)
        return grpc.aio.secure_channel(address or self.bootstrap, trust, OPTIONS)

    def admin(self, **login: Any) -> Admin:
        return Admin(
            self.bootstrap, policy=PATIENT, security=Security(ca_file=self.ca_file, **login)
        )

    def get(self, path: str) -> bytes:
        trust = ssl.create_default_context(cafile=self.ca_file)
        with closing(http.client.HTTPSConnection(self.operations[1], context=trust)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read()

    def proc(self, name: str) -> str:
        return Path(f"/proc/{self.pids()[0]}/{name}").read_text()

    def lines(self, pattern: str) -> int:
        return len(re.findall(pattern, self.log_of(1).read_text()))

    async def logs(self, pattern: str) -> None:
        await until(lambda: self.lines(pattern))

    def command(self, *words: object, fails: bool = False) -> bytes:
        done = subprocess.run(
            [sys.executable, "-P", entry.__file__, *map(str, words)],
            capture_output=True,
            check=False,
        )
        assert bool(done.returncode) == fails, done.stderr
        return done.stdout + done.stderr


@contextmanager
def running(folder: Path) -> Iterator[Node]:
    made = Node(folder)
    try:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in made.settings.items():
                patch.setenv(name, value)
            asyncio.run(made.start())
        yield made
    finally:
        made.kill_all()
        made.provider.stop()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running(tmp_path_factory.mktemp("closed")) as made:
        yield made


@pytest.fixture
def own_node(tmp_path: Path) -> Iterator[Node]:
    with running(tmp_path) as made:
        yield made


def reason_of(error: Any) -> str:
    details = status_details.decode(error.trailing_metadata().get("grpc-status-details-bin", b""))
    return str((details and details.reason) or error.code().name)


def bearer(token: str) -> dict[str, Any]:
    metadata = [("authorization", f"Bearer {token}")] if token else []
    return {"metadata": metadata, "timeout": PATIENCE_S}


async def who(channel: Any, token: str = "") -> str:
    """The principal, or the reason of the refusal."""
    call = channel.unary_unary("/streamlog.v1.AccessService/WhoAmI")
    try:
        return WhoAmIResponse.FromString(await call(b"", **bearer(token))).principal
    except grpc.RpcError as error:
        return reason_of(error)


async def who_once(channel: Any) -> str:
    async with channel:
        return await who(channel)


async def test_bad_handshakes_are_refused_and_logged(node: Node, tmp_path: Path) -> None:
    ca, yesterday = directory.load_ca(node.certs, "ca"), timedelta(days=-1)
    for name, pair in {
        "expired": authority.issue_certificate(
            ca, "admin", authority.CLIENT_USAGES, validity=yesterday
        ),
        "foreign": authority.issue_certificate(
            authority.make_ca(), "admin", authority.CLIENT_USAGES
        ),
        "nobody": authority.issue_certificate(ca, "nobody", authority.CLIENT_USAGES),
    }.items():
        directory.write_key_and_certificate(tmp_path / name, pair)
    async with node.channel(node.mutual, node.admin_pair) as other:
        for channel, reason in (
            (node.channel(node.mutual), "did not return a certificate"),
            (node.channel(node.mutual, tmp_path / "expired"), "certificate verify failed"),
            (node.channel(node.mutual, tmp_path / "foreign"), "certificate verify failed"),
            (node.channel(node.mutual, node.certs / "node-1/server"), "certificate verify failed"),
            (grpc.aio.insecure_channel(node.bootstrap, OPTIONS), "clear text"),
        ):
            assert await who_once(channel) == "UNAVAILABLE"
            await node.logs(f"tls_handshake_failed.*{reason}")
            assert await who(other) == "User:admin"
    assert await who_once(node.channel(ca=node.certs / "node-1/peer-ca.crt")) == "UNAVAILABLE"
    await node.logs("tls_handshake_abandoned.*peer=127.0.0.1")
    assert await who_once(node.channel(node.mutual, tmp_path / "nobody")) == "AUTHENTICATION_FAILED"
    assert await who_once(node.channel(pair=node.admin_pair)) == "AUTHENTICATION_REQUIRED"


async def test_tls_at_a_listener_without_it_is_refused_and_logged(
    node: Node, kafka_node: LocalCluster
) -> None:
    """At an open node."""
    assert await who_once(node.channel(kafka_node.bootstrap)) == "UNAVAILABLE"
    port = port_of(kafka_node.bootstrap)
    with socket.create_connection((HOST, port), PATIENCE_S, ("127.0.0.7", 0)) as plain:
        with pytest.raises((ssl.SSLError, ConnectionError)):
            ssl.create_default_context().wrap_socket(plain, server_hostname=HOST)
        line = f"connection_without_call.*TLS.*peer=127.0.0.7 port={port}"
        await until(lambda: re.search(line, kafka_node.log_of(1).read_text()))


def connect(address: str) -> socket.socket:
    return socket.create_connection((HOST, port_of(address)), PATIENCE_S)


async def test_failed_handshakes_do_not_flood_the_log(node: Node) -> None:
    for address in [node.bootstrap, node.operations[1]] * 100:
        with connect(address) as clear, suppress(ConnectionError):
            clear.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
            assert b"HTTP" not in clear.recv(100)
    await node.logs("operations_handshake_failed.*peer=127.0.0.1")
    assert node.lines("(?i)handshake.failed") < 30
    assert b"streamlog_" in node.get("/metrics")


def test_a_handshake_that_stalls_is_ended(node: Node) -> None:
    with connect(node.bootstrap) as client, connect(node.operations[1]) as operator:
        assert client.recv(1) == operator.recv(1) == b""


async def test_certificates_and_cas_are_renewed_under_open_connections(
    node: Node, tmp_path: Path
) -> None:
    old = shutil.copytree(node.admin_pair.parent, tmp_path / "old")
    async with node.channel(node.mutual, node.admin_pair) as kept:
        assert await who(kept) == "User:admin"
        directory.trust_new_cas(node.certs)
        directory.reissue_by_new_cas(node.certs)
        directory.drop_old_cas(node.certs)
        node.signal(1, signal.SIGHUP)
        async with asyncio.timeout(PATIENCE_S):
            while (
                await who_once(node.channel(node.mutual, node.admin_pair)) != "User:admin"
                or await who_once(node.channel(node.mutual, old / "client")) != "UNAVAILABLE"
            ):
                await asyncio.sleep(0.05)
        assert await who(kept) == "User:admin"
    assert await who_once(node.channel()) == "AUTHENTICATION_REQUIRED"
    assert node.get("/healthz")


async def test_bad_jwts_get_one_answer_and_the_log_says_why(node: Node) -> None:
    token, claims = node.provider.token, claims_of(node.provider.issuer)
    async with node.channel() as channel:
        assert await who(channel, token()) == "User:oidc:alice"
        for bad, reason in (
            (token(iss="https://other.test"), "issuer is not"),
            (token(aud="other"), "audience is not"),
            (token(exp=None), "no claim exp"),
            (jwt.encode(claims, "", "none"), "algorithm is not"),
            (jwt.encode(claims, "k" * 32, "HS256", {"kid": "first"}), "algorithm is not"),
        ):
            assert await who(channel, bad) == "AUTHENTICATION_FAILED"
            await node.logs(f"access_refused.*{reason}")
        assert await who(channel, token(exp=time.time() - 60)) == "SESSION_EXPIRED"


async def test_a_stream_ends_with_its_jwt_or_its_key(own_node: Node) -> None:
    provider = own_node.provider
    async with own_node.channel() as channel:
        watch = channel.unary_stream("/grpc.health.v1.Health/Watch")
        await (lasting := watch(b"", **bearer(provider.token()))).read()
        await (expiring := watch(b"", **bearer(provider.token(exp=time.time() - 25)))).read()
        for stream in (expiring, lasting):
            if stream is lasting:
                assert not stream.done()
                provider.add_key("second")
                del provider.keys["first"]
                await who(channel, provider.token("second"))
            with pytest.raises(grpc.RpcError) as ended:
                await stream.read()
            assert reason_of(ended.value) == "SESSION_EXPIRED"
        assert await who(channel, provider.token("second")) == "User:oidc:alice"


async def test_known_keys_hold_while_the_provider_fails(node: Node) -> None:
    node.provider.fault = lambda: [bytes(2 << 20)]
    async with node.channel() as channel:
        assert await who(channel, node.provider.token("new")) == "AUTHENTICATION_UNAVAILABLE"
        assert await who(channel, node.provider.token()) == "User:oidc:alice"
    await node.logs("oidc_keys_unavailable.*more than")


@pytest.mark.parametrize(
    "method",
    [
        "/streamlog.v1.RecordService/Publish",
        "/streamlog.v1.AccessService/Login",
        "/grpc.health.v1.Health/Check",
        "/replication.v1.PeerService/PeerEndpoint",
        "/no.Such/Method",
    ],
)
async def test_oversized_requests_without_a_login_take_little_memory(
    node: Node, method: str
) -> None:
    """720 MiB are offered; a node that read them would hold more than that."""
    request = bytes(60 << 20)
    async with asyncio.timeout(PATIENCE_S), AsyncExitStack() as stack:
        channels = [stack.push_async_exit(node.channel()) for _ in range(12)]
        calls = [each.unary_unary(method)(request) for each in channels]
        assert await who_once(node.channel(node.mutual, node.admin_pair)) == "User:admin"
        assert grpc.StatusCode.OK not in [await call.code() for call in calls]
    (peak_kib,) = re.findall(r"VmHWM:\s*(\d+)", node.proc("status"))
    assert int(peak_kib) < 500 << 10


def test_a_node_with_secrets_dumps_no_core(node: Node) -> None:
    assert re.search(r"Max core file size +0 +0", node.proc("limits"))
    assert int(node.proc("coredump_filter"), 16) == 0


async def logins(node: Node) -> tuple[list[bytes], list[bytes]]:
    """Good and bad ones, by library and command line: the secrets, and all that was said."""
    credential = scram.derive_credential(scram.SHA_256, f"{MARKER}-bob", os.urandom(32))
    async with node.admin(user="admin", password_file=node.password_file) as admin:
        change = await admin.alter_access(put=[User("bob", (credential,))])
        key = await admin.create_api_key("bob")
        said = [repr((change, key, await admin.describe_access())).encode()]
    good_jwt, bad_jwt = node.provider.token(), node.provider.token(aud=MARKER)
    for user, secret, is_good in (
        ("bob", f"{MARKER}-bob", True),
        ("bob", f"{MARKER}-wrong", False),
        ("", key.token, True),
        ("", key.token + MARKER, False),
        ("", good_jwt, True),
        ("", bad_jwt, False),
        ("", MARKER, False),
    ):
        kind = "password" if user else "token"
        try:
            async with node.admin(user=user or None, **{kind: secret}) as admin:
                said.append(repr((await admin.who_am_i(), vars(admin))).encode())
            assert is_good
        except AuthenticationFailed as error:
            assert not is_good
            said.append(repr((error, vars(error), error.__cause__)).encode())
        files.write_atomically(
            file := node.directory / "secret", secret.encode(), files.PRIVATE_MODE
        )
        options = [
            f"--bootstrap={node.bootstrap}",
            f"--ca-file={node.ca_file}",
            f"--{kind}-file={file}",
            *([f"--user={user}"] if user else []),
        ]
        said.append(node.command("access", "whoami", *options, fails=not is_good))
    texts = (MARKER, "sls_", key.token[-40:], good_jwt[-40:], bad_jwt[-40:])
    stored = (credential.stored_key, credential.server_key, token_hash(key.token))
    return [*map(str.encode, texts), *stored], said


@pytest.mark.usefixtures("new_interpreters")
async def test_no_secret_is_in_anything_that_is_shown(own_node: Node) -> None:
    node = own_node
    secrets, shown = await logins(node)
    secrets += [key.read_bytes().splitlines()[2] for key in node.certs.glob("node-1/*.key")]
    shown += [node.get("/metrics"), node.get("/readyz")]
    shown += [node.proc(name).encode() for name in ("cmdline", "environ")]
    settings = (f"--admin-password-file={node.password_file}", f"--certs-dir={node.certs}/node-1")
    shown.append(node.command("config", "show", *settings))
    await node.stop()
    shown += [node.log_of(1).read_bytes(), audit := node.audit_file_of(1).read_bytes()]
    assert {"login", "login_refused", "change"} <= {
        json.loads(x)["event"] for x in audit.splitlines()
    }

    dump = node.command("log", "dump", "--records", "--json", *node.data_directories)
    values = [
        base64.b64decode(each["value"]) if "value_encoding" in each else each["value"].encode()
        for line in dump.splitlines()
        for each in json.loads(line).get("values", ())
    ]
    changes = [MetadataRecord.FromString(value).access_changed for value in values]
    assert {"admin", "bob"} <= {each.user.name for change in changes for each in change.added}
    assert not any(change.decoy_key for change in changes)
    everything = b"\n".join(shown + values)
    assert b"[redacted]" not in everything  # Nothing depends on that last resort.
    for secret in secrets:
        forms = (
            secret,
            secret.hex().encode(),
            base64.b64encode(secret),
            repr(secret)[2:-1].encode(),
        )
        assert not any(form in everything for form in forms), secret
