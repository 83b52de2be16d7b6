"""Gives saved state the ids that its topics have in the cluster that it is restored to.

Whatever belongs to a topic without a new id is left out. The functions do no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import deepcopy
from graphlib import TopologicalSorter
from itertools import compress
from typing import Any

from streamlog.backup.v1.state_pb2 import State
from streamlog.queues.v1.queues_pb2 import QueueChange


def state_with_new_topic_ids(state: State, new_topic_ids: Mapping[int, int]) -> Iterator[State]:
    """Yield the backed-up state in small pieces for RestoreState requests, with the new topic ids.

    `new_topic_ids` maps saved topic ids to new ones. The pieces come in dependency order. MQTT state is left out.
    """
    yield from (State(erasures=[erasure]) for erasure in state.erasures)
    yield from _schemas_in_dependency_order(state)
    for group in map(deepcopy, state.groups):
        _renumber_topic_ids(group.offsets, new_topic_ids)
        if group.offsets:
            yield State(groups=[group])
    for queue in state.queues:
        yield State(queues=[_renumber_queue(queue, new_topic_ids)])
    for change in state.scheduled:
        yield State(scheduled=[{"topic_id": new_topic_ids[change.topic_id], "added": change.added}])
    # These come last, because a stored queue creates its native queue if that is missing.
    yield from (State(messaging=[catalog_entry]) for catalog_entry in state.messaging)


def _schemas_in_dependency_order(state: State) -> Iterator[State]:
    """Yield the backed-up schemas, each after the schemas that it refers to.

    Sorting by id would not do, because imported schemas can have any ids.
    """
    indexes_by_version = {
        (version_entry.version.subject, version_entry.version.version): index
        for index, snapshot in enumerate(state.schemas)
        for version_entry in snapshot.versions
    }
    dependencies = {
        index: [
            indexes_by_version[reference.subject, reference.version]
            for stored_schema in snapshot.schemas
            for reference in stored_schema.schema.references
        ]
        for index, snapshot in enumerate(state.schemas)
    }
    return (
        State(schemas=[state.schemas[index]])
        for index in TopologicalSorter(dependencies).static_order()
    )


def _renumber_queue(saved_queue: QueueChange, new_topic_ids: Mapping[int, int]) -> QueueChange:
    queue = deepcopy(saved_queue)
    _renumber_topic_ids(queue.cursors, new_topic_ids)
    _renumber_topic_ids(queue.resolved, new_topic_ids)
    if queue.head.HasField("group"):
        queue.head.group.topic_id = new_topic_ids.get(queue.head.group.topic_id, 0)
    for field_name in ("passed_over", "unseen"):
        (values_by_partition := getattr(queue.head, field_name)).clear()
        for key, value in getattr(saved_queue.head, field_name).items():
            topic_id, partition = map(int, key.split("/"))
            if topic_id in new_topic_ids:
                values_by_partition[f"{new_topic_ids[topic_id]}/{partition}"] = value
    _filter_columnar_rows(
        queue.opened, [topic_id in new_topic_ids for topic_id in queue.opened.topic_id]
    )
    queue.opened.topic_id[:] = [new_topic_ids[topic_id] for topic_id in queue.opened.topic_id]
    kept_message_ids = frozenset(queue.opened.id)
    _filter_columnar_rows(
        queue.deliveries, [message_id in kept_message_ids for message_id in queue.deliveries.id]
    )
    return queue


def _renumber_topic_ids(entries: Any, new_topic_ids: Mapping[int, int]) -> None:
    for index in reversed(range(len(entries))):
        if (new_topic_id := new_topic_ids.get(entries[index].topic_id)) is None:
            del entries[index]
        else:
            entries[index].topic_id = new_topic_id


def _filter_columnar_rows(columns: Any, is_kept: list[bool]) -> None:
    for _, column in columns.ListFields():
        column[:] = list(compress(column, is_kept))
