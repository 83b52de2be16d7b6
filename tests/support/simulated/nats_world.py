"""Secured nodes in virtual time with NATS listeners, and connections that can send any bytes."""

import json

from tests.support.simulated.redis_world import CLOSED, RedisConnection, RedisWorld


def pub(subjects, body=""):
    return f"PUB {subjects} {len(body)}\r\n{body}"


class NatsConnection(RedisConnection):
    """Each operation arrives as text, without its last line end."""

    api = "nats"

    def parse(self, at):
        end = self.received.index(b"\r\n", at)
        if self.received.startswith((b"MSG", b"HMSG"), at):
            end += 2 + int(self.received[at:end].split()[-1])
            assert self.received.index(b"\r\n", end) == end
        return self.received[at:end].decode(), end + 2

    def do(self, *lines):
        """Send operations and a PING, and return all that comes before the PONG."""
        self.write("\r\n".join((*lines, "PING", "")).encode())
        replies: list[str] = []
        while CLOSED not in replies and (reply := self.next()) != "PONG":
            replies.append(reply)
        return replies


class NatsWorld(RedisWorld):
    connection = NatsConnection

    def nats(self, key=None, node=1, **options):
        """Return a client that has logged in with an API key, by default the admin's."""
        options |= {"verbose": False, "headers": True, "no_responders": True}
        client, options["auth_token"] = self.socket(node), key or self.admin
        assert client.do(f"CONNECT {json.dumps(options)}") == []
        return client
