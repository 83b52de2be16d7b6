"""Runs the scripts of scripts.py on Redis and on streamlog, and compares the replies."""

import re
import time
from contextlib import ExitStack
from itertools import cycle

import pytest

from tests.redis.client import redis_client, unparsed_reply
from tests.redis.scripts import REFUSED, SCRIPTS

IDLE_TIME = re.compile(r"('@\d', '\w+', |'(?:idle|inactive)'[,:] )-?\d+")


def transcript(addresses, protocol, key, script):
    """Return each command with its reply, without the ids and times that differ between runs.

    Each command goes to the next node, which must already know the effect of the previous one.
    """
    names, lines = {"$a": f"{key}:a", "$b": f"{key}:b"}, []
    options = {"protocol": protocol, "decode_responses": True}
    with ExitStack() as stack:
        clients = cycle([stack.enter_context(redis_client(each, **options)) for each in addresses])
        for command in map(str.strip, script.split(";")):
            line = re.sub(r"\$[ab]|@\d", lambda name: names.get(name[0], name[0]), command)
            reply = unparsed_reply(next(clients), line)
            if command.startswith("XADD") and re.fullmatch(r"\d+-\d+", str(reply)):
                names[f"@{len(names) - 1}"] = reply
                time.sleep(0.002)  # Within one millisecond, two streams could generate the same id.
            text = repr(reply)
            for name, value in names.items():
                text = text.replace(value, name)
            lines.append((command, IDLE_TIME.sub(r"\1…", text)))
    return lines


@pytest.mark.parametrize("name", SCRIPTS)
def test_the_replies_are_the_same(original, streamlog, protocol, key, name):
    both = (transcript(each, protocol, key, SCRIPTS[name]) for each in (original, streamlog))
    differences = [
        f"{command}\n  Redis:     {expected}\n  streamlog: {got}"
        for (command, expected), (_, got) in zip(*both, strict=True)
        if got != expected
    ]
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)


@pytest.mark.parametrize("name", REFUSED)
def test_what_is_not_served_is_refused(original, streamlog, key, name):
    def refused_by(addresses):
        lines = transcript(addresses, 3, key, REFUSED[name])
        return [command for command, reply in lines if "(error)" in reply]

    assert refused_by(original) == []
    assert refused_by(streamlog) == REFUSED[name].split("; ")[-1:]
