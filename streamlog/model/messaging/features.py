"""Says which cluster version an entry of the messaging catalog needs before it may be declared."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Final

from streamlog.model.cluster_version import VERSION_WITH_MESSAGING, VERSION_WITH_STREAMS
from streamlog.model.messaging.arguments import ARGUMENT_VERSIONS
from streamlog.model.messaging.conditions import CORRELATION_FILTER, SQL_FILTER
from streamlog.model.messaging.entries import CatalogBinding, CatalogEntry, CatalogQueue

_SERVICE_BUS_FILTERS: Final = frozenset((SQL_FILTER, CORRELATION_FILTER))


def features_of_entry(entry: CatalogEntry) -> Iterator[tuple[str, int]]:
    """Yield the features that a new entry uses, each with the cluster version that it needs."""
    yield "exchanges and their queues", VERSION_WITH_MESSAGING
    if isinstance(entry, CatalogQueue):
        arguments = json.loads(entry.arguments)
        for name, version in ARGUMENT_VERSIONS.items():
            if arguments.get(name) is not None:
                yield f"queues with the argument {name}", version
        if entry.push_end or entry.ends_when_empty:
            yield "the lists of Redis", VERSION_WITH_STREAMS
    if (
        isinstance(entry, CatalogBinding)
        and json.loads(entry.arguments).keys() & _SERVICE_BUS_FILTERS
    ):
        yield "the rules of Service Bus", VERSION_WITH_STREAMS
