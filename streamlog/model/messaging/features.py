"""Says which cluster version an entry of the messaging catalog needs before it may be declared."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Final

from streamlog.model.cluster_version import MESSAGING, STREAMS
from streamlog.model.messaging.arguments import ARGUMENT_VERSIONS
from streamlog.model.messaging.conditions import CORRELATION_FILTER, SQL_FILTER
from streamlog.model.messaging.entries import Binding, Entry, Queue

_RULES: Final = frozenset((SQL_FILTER, CORRELATION_FILTER))


def features_of_entry(entry: Entry) -> Iterator[tuple[str, int]]:
    """Yield the features that a new entry uses, each with the cluster version that it needs."""
    yield "exchanges and their queues", MESSAGING
    if isinstance(entry, Queue):
        given = json.loads(entry.arguments)
        for name, version in ARGUMENT_VERSIONS.items():
            if given.get(name) is not None:
                yield f"queues with the argument {name}", version
        if entry.push_end or entry.ends_when_empty:
            yield "the lists of Redis", STREAMS
    if isinstance(entry, Binding) and json.loads(entry.arguments).keys() & _RULES:
        yield "the rules of Service Bus", STREAMS
