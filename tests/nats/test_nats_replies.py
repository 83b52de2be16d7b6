"""Both servers give the same replies on a plain socket. In the scripts, | ends a line."""

import json
import socket
from contextlib import suppress

import pytest

from tests.support.brokers import STREAMLOG, WAIT_S

CLOSED = "(closed)"
UNKNOWN = f"-ERR 'Unknown Protocol Operation'|{CLOSED}"
HEADERS = "NATS/1.0|a: 1|b: 2|a: 3||"
SCRIPTS = {
    "verbose": ("SUB a 1|PUB b 0||UNSUB 1|", "+OK|+OK|+OK|+OK|"),
    "case-and-blanks": ("sub\ta  x|pub  a\tr 2|hi|", "MSG a x r 2|hi|"),
    "repeated-header": (f"SUB a 1|HPUB a 30 31|{HEADERS}x|", f"HMSG a 1 30 31|{HEADERS}x|"),
    "status": ("SUB a 1|HPUB a 19 19|NATS/1.0 404 No|||", "HMSG a 1 19 19|NATS/1.0 404 No|||"),
    "repeated-sid": ("SUB a 1|SUB b 1|PUB a 0||PUB b 0||", "MSG a 1 0||"),
    "star-in-a-token": ("SUB a* 1|PUB ab 0||PUB a* 0||", "MSG a* 1 0||"),
    "unknown-sid": ("UNSUB 9|", ""),
    "unsubscribe": ("SUB a 1|PUB a 1|x|UNSUB 1|PUB a 1|y|", "MSG a 1 1|x|"),
    "late-subscription": ("PUB a 1|x|SUB a 1|PUB a 1|y|", "MSG a 1 1|y|"),
    "auto-unsubscribe": ("SUB a 1|PUB a 0||UNSUB 1 2|PUB a 0||PUB a 0||", "MSG a 1 0||" * 2),
    "no-responders-not-asked-for": ("SUB r 1|PUB nobody r 0||", ""),
    "empty-token": ("SUB a..b 1|", "-ERR 'Invalid Subject'|"),
    "token-after-tail": ("SUB a.>.b 1|", "-ERR 'Invalid Subject'|"),
    "pedantic": ("PUB a.* 0||", "-ERR 'Invalid Publish Subject'|"),
    "unknown-operation": ("HELLO|", UNKNOWN),
    "wrong-size": ("PUB a 1|xyz|", UNKNOWN),
    "large-payload": ("PUB a 99999999|", f"-ERR 'Maximum Payload Violation'|{CLOSED}"),
    "long-subject": (f"PUB {'a' * 256} 0||", ""),
    "long-line": (f"SUB {'a' * 5000} 1|", f"-ERR 'maximum control line exceeded'|{CLOSED}"),
    "negative-size": ("PUB a -1|", CLOSED),
    "missing-sid": ("SUB a|", CLOSED),
    "headers-above-total": ("HPUB a 12 2|", CLOSED),
}
DIFFERENCES = {
    # NATS closes the connection without saying why.
    **dict.fromkeys(("negative-size", "missing-sid", "headers-above-total"), UNKNOWN),
    # A subject is a routing key, which has at most 255 bytes.
    "long-subject": (
        f"-ERR 'Invalid Subject: the subject '{'a' * 256}' must be at most 255 bytes of valid UTF-8'|"
    ),
}
"""streamlog gives these replies instead."""


def replies_to(address, script, **options):
    """Send a script and a PING, and return all that arrives before the PONG."""
    host, port = address.split(":")
    with socket.create_connection((host, port), WAIT_S) as client, client.makefile("rb") as lines:
        assert lines.readline().startswith(b"INFO {")
        client.sendall(f"CONNECT {json.dumps(options)}|{script}PING|".replace("|", "\r\n").encode())
        replies = ""
        with suppress(ConnectionResetError):
            for line in lines:
                if line == b"PONG\r\n":
                    return replies
                if line != b"PING\r\n":
                    replies += line.decode().replace("\r\n", "|")
        return replies + CLOSED


@pytest.mark.parametrize("name", SCRIPTS)
def test_replies(server, addresses, name):
    script, expected = SCRIPTS[name]
    if server == STREAMLOG:
        expected = DIFFERENCES.get(name, expected)
    options = {"headers": True, "verbose": name == "verbose", "pedantic": name == "pedantic"}
    assert replies_to(addresses[0], script, **options) == expected
