"""Both versions of the PROXY header are parsed, in whatever pieces they arrive."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.model.errors import StreamlogError
from streamlog.model.proxy_header import parse_header
from streamlog.model.settings.node import NodeConfig

BINARY = b"\r\n\r\n\0\r\nQUIT\n"
IPV4 = bytes([192, 0, 2, 7, 10, 0, 0, 1, 0x30, 0x39, 0, 80])
IPV6 = bytes.fromhex("20010db8" + "00" * 11 + "07" + "00" * 15 + "01" + "3039" + "0050")


def binary(command, family, rest):
    return BINARY + bytes([command, family]) + len(rest).to_bytes(2) + rest


@pytest.mark.parametrize(
    ("header", "client"),
    [
        (b"PROXY TCP4 192.0.2.7 10.0.0.1 12345 80\r\n", ("192.0.2.7", 12345)),
        (b"PROXY TCP6 2001:DB8:0::7 ::1 12345 80\r\n", ("2001:db8::7", 12345)),
        (b"PROXY UNKNOWN\r\n", None),
        (binary(0x21, 0x11, IPV4), ("192.0.2.7", 12345)),
        (binary(0x21, 0x11, IPV4 + b"\xea\0\3any"), ("192.0.2.7", 12345)),
        (binary(0x21, 0x21, IPV6), ("2001:db8::7", 12345)),
        (binary(0x20, 0x11, IPV4), None),
        (binary(0x21, 0, b""), None),
    ],
)
def test_a_header_is_complete_exactly_at_its_last_byte(header, client):
    assert {parse_header(header[:size]) for size in range(len(header))} == {None}
    assert parse_header(header) == parse_header(header + b"\r\nmore") == (len(header), client)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\x16\3\1", "no PROXY header"),
        (b"PING\r\n", "no PROXY header"),
        (b"PROXY " + b"x" * 101, "longer than 107"),
        (b"PROXY TCP4 ::1 ::1 1 2\r\n", "does not name"),
        (b"PROXY TCP4 192.0.2.7 10.0.0.1 65536 80\r\n", "does not name"),
        (b"PROXY TCP4 192.0.2.7\r\n", "does not name"),
        (b"PROXY TCP6 fe80::1%\nforged ::1 1 2\r\n", "does not name"),
        (binary(0x31, 0x11, IPV4), "unknown version"),
        (binary(0x21, 0x21, IPV4), "too short"),
        (BINARY + b"\x21\x11\xff\xff", "longer than 4096"),
    ],
)
def test_a_malformed_header_is_refused_with_its_reason(data, reason):
    with pytest.raises(ValueError, match=reason):
        parse_header(data)


@given(st.sampled_from([b"PROXY ", b"PROXY TCP6 ", BINARY, BINARY + b"\x21\x11\0"]), st.binary())
def test_other_bytes_raise_nothing_else(start, rest):
    try:
        header = parse_header(start + rest)
    except ValueError:
        return
    assert header is None or header.size_bytes <= len(start + rest)


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ("10.0.0.0/24", "listener=network"),
        ("devices=balancer.example.com", "listener=IP-address"),
        ("devices=10.0.0.1/24", "listener=network"),
        ("device=10.0.0.1", r"'device'.* not for gRPC \(devices\)"),
        ("outside=10.0.0.1", "not for gRPC"),
    ],
)
def test_the_setting_names_addresses_and_a_listener_that_reads_the_header(value, words):
    listeners = "devices=mqtt@127.0.0.1:1883,outside=grpc@127.0.0.1:9192"
    with pytest.raises(StreamlogError, match=words):
        NodeConfig.from_text({"listeners": listeners, "proxy.protocol": value})
