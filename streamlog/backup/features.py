"""Says which cluster version the saved state needs, which may be from a newer cluster.

`streamlog backup restore` checks this before it changes anything, and a node checks it again for
each piece that it stores. Where a declaration has such rules, these are the same functions.
Schemas are checked only by the registry's leader, which has the schemas that they refer to.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from streamlog.backup.messaging import checked_entry
from streamlog.backup.v1.state_pb2 import State
from streamlog.cluster.metadata.access import features_of_access
from streamlog.cluster.metadata.stored_access import entries_from_proto
from streamlog.model.cluster_version import DEVICES, MAILBOXES_ON_DISK, POSTPONED_KEYS, STREAMS
from streamlog.model.messaging.features import features_of_entry


class Feature(NamedTuple):
    """Something in a backup that only clusters with a certain version can store."""

    name: str
    version: int
    kind: str
    """The kind of saved state that uses the feature, as the option `--without` names it."""


def newest_feature(state: State) -> Feature | None:
    """Return the feature of the state that needs the highest version. Raises StreamlogError."""
    return max(_features_of(state), key=lambda each: each.version, default=None)


def _features_of(state: State) -> Iterator[Feature]:
    if state.access:
        for name, version in features_of_access(entries_from_proto(state.access)):
            yield Feature(name, version, "access")
    for data in state.messaging:
        for name, version in features_of_entry(checked_entry(data)):
            yield Feature(name, version, "messaging")
    if state.hub:
        yield Feature("MQTT sessions and retained messages", DEVICES, "messaging")
    if any(each.HasField("chunk") for each in state.hub):
        yield Feature("the backlogs of MQTT sessions on disk", MAILBOXES_ON_DISK, "messaging")
    for queue in state.queues:
        if queue.head.HasField("group") or queue.holders:
            yield Feature("the consumer groups of Redis's streams", STREAMS, "queues")
        if queue.session_states:
            yield Feature("message sessions", STREAMS, "queues")
        if any(cursor.postponed for cursor in queue.cursors):
            yield Feature("queues with postponed messages", POSTPONED_KEYS, "queues")
