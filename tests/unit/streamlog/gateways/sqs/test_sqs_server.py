"""What the HTTP side refuses before the cluster is asked, at a real socket."""

import asyncio
import json
import socket
from contextlib import aclosing, suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.adapters.http import asgi_server as server
from streamlog.client import Client
from streamlog.gateways import log
from streamlog.gateways.sqs import application
from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.keys import GatewayKeys, read_keys
from streamlog.gateways.sqs.protocols import decode_form
from tests.support.patience import PATIENCE_S

KEY = f"slk_{'0' * 16}_{'a' * 64}"
JSON = "X-Amz-Target: AmazonSQS.CreateQueue\r\n"


@pytest.fixture
async def start():
    """Gives a function that sends bytes on a new connection."""
    started, writers = [], []

    async def connect(port, data):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writers.append(writer)
        writer.write(data)
        return reader

    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))

        async def run(keys, connections_max):
            async with (
                aclosing(keys),
                aclosing(application.SqsApplication(keys)) as gateway,
                server.serving_asgi(gateway, listener, None, connections_max),
            ):
                await asyncio.Event().wait()

        def serve(keys_file=None, connections_max=10):
            keys = GatewayKeys(keys_file, lambda _: Client(f"127.0.0.1:{deaf.getsockname()[1]}"))
            started.append(asyncio.create_task(run(keys, connections_max)))
            return lambda data: connect(listener.getsockname()[1], data)

        yield serve
        for writer in writers:
            writer.transport.abort()
        for serving in started:
            serving.cancel()
            await asyncio.wait([serving])


def post(body, headers="", method="POST"):
    head = f"{method} / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}"
    return f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body


async def rest(reader):
    with suppress(ConnectionResetError):
        return (await asyncio.wait_for(reader.read(), PATIENCE_S)).decode()
    return ""


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (post(b""), "MissingAction"),
        (post(b"Action=%3Cb%3E"), "action &lt;b&gt; is not valid"),
        (post(b"Action=%ff"), "MalformedQueryString"),
        (post(b"Action=ListQueues", "Origin: http://127.0.0.1\r\n"), "AccessDenied"),
        (post(b"Action=ListQueues", method="GET"), "AccessDenied"),
        (post(b"[" * 50_000, JSON), "SerializationException"),
        (post(b'{"QueueName": 5}', JSON), "It must be a string"),
        (post(b'{"QueueName": "\\ud800"}', JSON), "unpaired surrogates"),
        (post(b'{"QueueName": "a", "Attributes": {"DelaySeconds": "901"}}', JSON), "0 to 900"),
        (post(b'{"QueueName": "a", "Attributes": {"Delay": "1"}}', JSON), "InvalidAttributeName"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_a_bad_request_is_told_why(start, data, words):
    assert words in await rest(await start()(data))


@pytest.mark.parametrize(
    ("limit", "status"), [("BODY_BYTES_MAX", 413), ("BUFFERED_BYTES_MAX", 503)]
)
async def test_bodies_are_bounded_and_their_room_comes_back(start, monkeypatch, limit, status):
    monkeypatch.setattr(application, limit, 100)
    send = start()
    assert f"HTTP/1.1 {status}" in await rest(await send(post(b"x" * 101)))
    for _ in range(2):
        assert "MissingAction" in await rest(await send(post(b"x" * 100)))


@pytest.mark.parametrize("data", [b"", b"POST / HTTP/1.1\r\n", post(b"xx")[:-1]])
async def test_a_slow_client_is_cut_off(start, monkeypatch, data):
    monkeypatch.setattr(server, "REQUEST_TIMEOUT_S", 0.1)
    assert await rest(await start()(data)) == ""


async def test_a_slow_answer_is_not(start, monkeypatch):
    async def slow(_):
        monkeypatch.setattr(server, "REQUEST_TIMEOUT_S", 0.01)
        await asyncio.sleep(1.2)
        return {"Answer": 42}

    monkeypatch.setattr(server, "REQUEST_TIMEOUT_S", 1)
    monkeypatch.setitem(application.ACTIONS["sqs"], "CreateQueue", slow)
    assert "42" in await rest(await start()(post(b"{}", JSON)))


async def test_idle_connections_make_room_for_a_new_caller(start, monkeypatch):
    monkeypatch.setattr(server, "REQUEST_TIMEOUT_S", 2 * PATIENCE_S)
    send = start(connections_max=2)
    health = b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n"
    await (oldest := await send(health)).readuntil(b"ok\n")
    await send(post(b"unfinished")[:-1])
    assert "MissingAction" in await rest(await send(post(b"")))
    assert await rest(oldest) == ""


async def test_connections_that_are_being_served_stay_and_are_bounded(start, monkeypatch):
    async def slow(_):
        began.set()
        await may_end.wait()
        return {"Answer": 42}

    began, may_end = asyncio.Event(), asyncio.Event()
    monkeypatch.setattr(server, "REQUEST_TIMEOUT_S", 2 * PATIENCE_S)
    monkeypatch.setitem(application.ACTIONS["sqs"], "CreateQueue", slow)
    send = start(connections_max=1)
    first = await send(post(b"{}", JSON))
    await began.wait()
    assert await rest(await send(b"")) == ""
    may_end.set()
    assert "42" in await rest(first)


async def test_with_keys_an_unsigned_request_is_refused(start, tmp_path):
    (file := tmp_path / "keys").touch(0o600)
    file.write_text(KEY)
    assert "MissingAuthenticationToken" in await rest(await start(file)(post(b"{}", JSON)))


def signed_by(key_id):
    scope = f"{key_id}/20260101/us-east-1/sqs/aws4_request"
    parts = f"Credential={scope}, SignedHeaders=host;x-amz-date, Signature={'0' * 64}"
    return f"Authorization: AWS4-HMAC-SHA256 {parts}\r\nX-Amz-Date: 20260101T000000Z\r\n"


async def test_a_refused_signature_is_logged_with_its_address_and_without_secrets(
    start, tmp_path, capsys
):
    (file := tmp_path / "keys").touch(0o600)
    file.write_text(KEY)
    send = start(file)
    for headers in ("", signed_by(KEY[4:20]), signed_by(KEY[4:20]), signed_by(KEY)):
        await rest(await send(post(b"", headers)))
    lines = [json.loads(line) for line in capsys.readouterr().err.splitlines()]
    assert {(each["event"], each["address"]) for each in lines} == {("login_refused", "127.0.0.1")}
    assert [(each["reason"], each.get("key_id")) for each in lines] == [
        ("MissingAuthenticationToken", None),
        ("RequestExpired", KEY[4:20]),
        ("InvalidClientTokenId", "(not a key id)"),
    ]


def test_a_flood_neither_fills_the_log_nor_hides_another_address(capsys):
    events = log.GatewayLog()
    for number in range(1_000):
        events.warn("login_refused", "one", key_id=str(number))
    events.warn("login_refused", "other", address="other")
    for number in range(1_000):
        events.warn("login_refused", str(number), address=str(number))
    events.flush()
    lines = [json.loads(line) for line in capsys.readouterr().err.splitlines()]
    assert len(lines) <= log.LINES_PER_SOURCE_MAX + log.SOURCES_MAX + 2
    assert any(each.get("address") == "other" for each in lines)
    assert sum(each.get("repeated", 1) for each in lines) == 2_001


def test_a_bad_line_of_the_keys_file_is_named_and_not_shown(tmp_path):
    (file := tmp_path / "keys").touch(0o600)
    file.write_text(f"# shop\n\n{KEY}\nuser {KEY}\n")
    with pytest.raises(ValueError, match="line 4") as raised:
        read_keys(file)
    assert KEY not in str(raised.value)


PARTS = st.sampled_from(
    ["Attribute", "Tag", "1", "2", "Name", "Value", "entry", "member", "key", ""]
)


@pytest.mark.long
@given(st.lists(st.lists(PARTS, min_size=1, max_size=5).map(".".join)))
def test_any_form_is_decoded_or_refused(names):
    with suppress(AwsError):
        assert isinstance(decode_form("&".join(f"{name}=1" for name in names).encode()), dict)
