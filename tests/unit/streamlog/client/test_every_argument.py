"""Each public argument of the client is given what it can not be: the call says so, and names it.

What a line far inside says ("object has no attribute ...") tells its reader nothing, and may come
when records are lost already.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator
from typing import Any

import pytest

from streamlog.client import (
    Admin,
    Client,
    Consumer,
    Producer,
    ResourceType,
    SchemaDefinition,
    Worker,
)
from tests.support.fakes.fake_group_source import FakeGroupSource
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster

PAIR = (TOPIC, 0)
NEEDED: dict[str, Any] = {
    "client_id": "d",
    "topic_filter": "a/#",
    "keys": [b"k"],
    "receipt": "e1-",
    "schema": SchemaDefinition('"int"'),
    "schema_id": 1,
    "splits": [],
    "subject": "s",
    "transactional_id": "payer",
    "version": 1,
    "address": "one:1",
    "assignments": [],
    "before": {},
    "bootstrap": "one:1",
    "condition": "active",
    "function": print,
    "group": "g",
    "source": TOPIC,
    "destination": TOPIC,
    "connection_id": "1-0000000000000001",
    "exchange": "events",
    "routing_key": "k",
    "body": b"",
    "queue": "jobs",
    "target": "results",
    "handler": print,
    "name": "a",
    "node_id": 1,
    "node_ids": [1],
    "offset": 0,
    "offsets": {PAIR: 0},
    "partition": PAIR,
    "partitions": [PAIR],
    "password": "secret",
    "position": "latest",
    "records": [b""],
    "replication_factor": 1,
    "resource_type": ResourceType.TOPIC,
    "times_ms": {PAIR: 0},
    "timestamp_ms": 0,
    "message_id": "m",
    "topic": TOPIC,
    "user": "alice",
    "value": b"",
}
"""For arguments without a default."""
NUMBERS = {
    "add_partitions": "partitions",
    "append_batch": "partition",
    "force_recover": "partition",
}
"""Methods where that is a number."""
OPTIONS: dict[type, dict[str, Any]] = {
    Consumer: {"group": "g"},
    Worker: {"consumer": FakeGroupSource(), "handler": print, "dead_letter_topic": "dead"},
}
FREE = {"environment", "listener", "options", "record"}
"""For tests, of another call, or handed over by the client's own parts."""

PYTHONS_OWN = re.compile("object (is not|has no|can)|unhashable|requires an object")


class Wrong:
    """Of no use to anybody, not even as a key of a dict."""

    __hash__ = None  # type: ignore[assignment]


def arguments(function: Any) -> dict[str, inspect.Parameter]:
    """But for what is only true or false."""
    parameters = inspect.signature(function).parameters
    return {
        name: parameter
        for name, parameter in parameters.items()
        if name not in {"self", *FREE} and parameter.annotation != "bool"
    }


def calls() -> Iterator[tuple[type, str, str]]:
    """Class, method and argument."""
    for kind in (Admin, Client, Consumer, Producer, Worker):
        for called, method in inspect.getmembers(kind, inspect.isfunction):
            if called == "__init__" or not called.startswith("_"):
                for argument in arguments(method):
                    if (kind, called) not in {(Worker, "lost"), (Worker, "revoked")}:
                        yield kind, called, argument


async def test_a_wrong_one_is_named() -> None:
    """The error shows the argument's value, or the value's type."""
    offenders = []
    for kind, called, argument in calls():
        try:
            await check_refusal(kind, called, argument)
        except (Exception, pytest.fail.Exception) as error:
            offenders.append(f"{kind.__name__}.{called}({argument}): {error!r}")
    assert not offenders, "\n".join(offenders)


async def check_refusal(kind: Any, called: str, argument: str) -> None:
    options = dict(OPTIONS.get(kind, {}))
    if kind is not Worker:
        options |= {"bootstrap": "one:1", "environment": FakeCluster("one:1").environment()}

    async def call() -> None:
        if called == "__init__":
            kind(**{**options, argument: Wrong()})
            return
        method = getattr(kind(**options), called)
        parameters = arguments(method)
        if parameters[argument].kind is inspect.Parameter.VAR_POSITIONAL:
            result = method(Wrong())
        else:
            given = {
                name: 0 if NUMBERS.get(called) == name else NEEDED[name]
                for name, parameter in parameters.items()
                if parameter.default is parameter.empty
            }
            if called == "read":
                given["topics"] = TOPIC
            if called.endswith("bind_mqtt"):
                given["from_topic"] = TOPIC
            result = method(**{**given, argument: Wrong()})
        if inspect.isawaitable(result):
            await result

    with pytest.raises((TypeError, ValueError), match="Wrong") as caught:
        await call()
    assert not PYTHONS_OWN.search(str(caught.value))
