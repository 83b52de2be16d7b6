"""Connects redis-py to a server, with and without its parsing of replies."""

import shlex

from redis import Redis, ResponseError
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.brokers import WAIT_S


def redis_client(address, **options):
    """Return a patient client that never repeats a command, so a lost connection fails the test."""
    return Redis.from_url(
        f"redis://{address}", socket_timeout=WAIT_S, retry=Retry(NoBackoff(), 0), **options
    )


def unparsed_reply(client, line):
    """Send a command as one would type it, and return the reply or the text of the error."""
    client.response_callbacks.clear()
    try:
        return client.execute_command(*shlex.split(line))
    except ResponseError as error:
        return f"(error) {error}"


def entries_of(reply):
    """Return the entries that XREAD or XREADGROUP got from one stream, in either protocol."""
    if not reply:
        return []
    [(*_, entries)] = reply.values() if isinstance(reply, dict) else reply
    return entries
