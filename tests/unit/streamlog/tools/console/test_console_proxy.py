"""What the console concludes from `--public-url` and from a proxy's headers."""

import re
from pathlib import Path

import pytest
from starlette.requests import Request

from streamlog.tools import console
from streamlog.tools.console.proxy import ProxySettings, without_prefix

OWN = ["/", "/queues", "/topic/tail"]


@pytest.mark.parametrize(
    ("text", "host", "prefix"),
    [
        ("", "", ""),
        ("/", "", ""),
        ("/ops/log/", "", "/ops/log"),
        ("/queues/console", "", "/queues/console"),
        ("HTTPS://Ops.Example:443/Log", "ops.example", "/Log"),
        ("http://[::1]:8443", "[::1]:8443", ""),
    ],
)
def test_a_public_url_gives_the_host_as_a_browser_writes_it_and_the_prefix(text, host, prefix):
    proxy = ProxySettings(text, (), OWN)
    assert (proxy.host, proxy.prefix) == (host, prefix)


@pytest.mark.parametrize(
    "text",
    [
        "log",
        "//a.example",
        "/a/../b",
        "/a b",
        "/a?b",
        "/a;b",
        "/a\n",
        "ftp://a/b",
        "/queues",
        "/topic",
    ],
)
def test_a_prefix_that_could_not_work_is_refused(text):
    with pytest.raises(ValueError, match=re.escape(f"--public-url {text!r} is not allowed")):
        ProxySettings(text, (), OWN)


def test_only_whole_segments_are_stripped():
    paths = ("/top", "/top/", "/top/topics", "/topics")
    assert [without_prefix(each, "/top") for each in paths] == ["/", "/", "/topics", "/topics"]


@pytest.mark.parametrize(
    ("peer", "forwarded", "visitor"),
    [
        ("192.0.2.1", "198.51.100.1", "192.0.2.1/32"),
        ("127.0.0.1", "203.0.113.9, 198.51.100.1", "198.51.100.1/32"),
        ("::ffff:10.0.0.1", "198.51.100.1, 10.0.0.2", "198.51.100.1/32"),
        ("127.0.0.1", "unknown", "127.0.0.1/32"),
        ("2001:db8::7", "", "2001:db8::/64"),
    ],
)
def test_only_a_trusted_proxy_may_name_the_visitor(peer, forwarded, visitor):
    headers = [(b"x-forwarded-for", forwarded.encode())]
    request = Request({"type": "http", "client": (peer, 1), "headers": headers})
    assert ProxySettings("", ["10.0.0.0/8"], OWN).visitor_address(request) == visitor


def test_no_template_or_script_writes_an_address_without_the_prefix():
    root = Path(console.__file__).parent
    for path in [*root.glob("templates/*"), *root.glob("static/*")]:
        found = re.findall(
            r"""(?:href=|src=|action=|load\(|fetch\(|url\()"?/.*""", path.read_text()
        )
        assert found == [], path
