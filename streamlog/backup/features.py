"""Determines the cluster version that is needed to restore a backup, which may be of a newer cluster.

`streamlog backup restore` checks this before it changes anything, and a node checks it again for
each part of the backup that it stores. ACLs and entries of the messaging catalog are checked by the
same functions as when they are first created. Schemas are checked only by the registry's leader,
which has the schemas that they refer to.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from streamlog.backup.messaging import decode_saved_entry
from streamlog.backup.v1.state_pb2 import State
from streamlog.cluster.metadata.access import required_access_features
from streamlog.cluster.metadata.stored_access import entries_from_proto
from streamlog.model.cluster_version import (
    VERSION_WITH_MAILBOXES_ON_DISK,
    VERSION_WITH_MQTT,
    VERSION_WITH_POSTPONED_KEYS,
    VERSION_WITH_STREAMS,
)
from streamlog.model.messaging.features import features_of_entry


class BackupFeature(NamedTuple):
    """A feature that a backup uses, with the cluster version that is needed to restore it."""

    name: str
    version: int
    kind: str
    """The kind of saved state that uses the feature, as the option `--without` names it."""


def newest_feature_used(state: State) -> BackupFeature | None:
    """Return the feature in a backup's state that needs the highest cluster version, or None.

    Raises StreamlogError if the state is invalid.
    """
    return max(_features_used_by(state), key=lambda feature: feature.version, default=None)


def _features_used_by(state: State) -> Iterator[BackupFeature]:
    if state.access:
        for name, version in required_access_features(entries_from_proto(state.access)):
            yield BackupFeature(name, version, "access")
    for encoded_entry in state.messaging:
        for name, version in features_of_entry(decode_saved_entry(encoded_entry)):
            yield BackupFeature(name, version, "messaging")
    if state.hub:
        yield BackupFeature("MQTT sessions and retained messages", VERSION_WITH_MQTT, "messaging")
    if any(hub_piece.HasField("chunk") for hub_piece in state.hub):
        yield BackupFeature(
            "the backlogs of MQTT sessions on disk", VERSION_WITH_MAILBOXES_ON_DISK, "messaging"
        )
    for queue in state.queues:
        if queue.head.HasField("group") or queue.holders:
            yield BackupFeature(
                "the consumer groups of Redis's streams", VERSION_WITH_STREAMS, "queues"
            )
        if queue.session_states:
            yield BackupFeature("message sessions", VERSION_WITH_STREAMS, "queues")
        if any(cursor.postponed for cursor in queue.cursors):
            yield BackupFeature(
                "queues with postponed messages", VERSION_WITH_POSTPONED_KEYS, "queues"
            )
