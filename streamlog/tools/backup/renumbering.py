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


def state_with_new_topic_ids(state: State, ids: Mapping[int, int]) -> Iterator[State]:
    """Yield the backed-up state in small pieces for RestoreState requests, with the new topic ids.

    `ids` maps saved topic ids to new ones. The pieces come in dependency order. MQTT state is left out.
    """
    yield from (State(erasures=[each]) for each in state.erasures)
    yield from _schemas_in_dependency_order(state)
    for group in map(deepcopy, state.groups):
        _renumber_topic_ids(group.offsets, ids)
        if group.offsets:
            yield State(groups=[group])
    for queue in state.queues:
        yield State(queues=[_renumber_queue(queue, ids)])
    for change in state.scheduled:
        yield State(scheduled=[{"topic_id": ids[change.topic_id], "added": change.added}])
    # These come last, because a stored queue creates its native queue if that is missing.
    yield from (State(messaging=[each]) for each in state.messaging)


def _schemas_in_dependency_order(state: State) -> Iterator[State]:
    """Yield the backed-up schemas, each after the schemas that it refers to.

    Sorting by id would not do, because imported schemas can have any ids.
    """
    places = {
        (each.version.subject, each.version.version): index
        for index, piece in enumerate(state.schemas)
        for each in piece.versions
    }
    needs = {
        index: [
            places[each.subject, each.version]
            for stored in piece.schemas
            for each in stored.schema.references
        ]
        for index, piece in enumerate(state.schemas)
    }
    return (
        State(schemas=[state.schemas[index]]) for index in TopologicalSorter(needs).static_order()
    )


def _renumber_queue(saved: QueueChange, ids: Mapping[int, int]) -> QueueChange:
    queue = deepcopy(saved)
    _renumber_topic_ids(queue.cursors, ids)
    _renumber_topic_ids(queue.resolved, ids)
    if queue.head.HasField("group"):
        queue.head.group.topic_id = ids.get(queue.head.group.topic_id, 0)
    for name in ("passed_over", "unseen"):
        (by_partition := getattr(queue.head, name)).clear()
        for key, value in getattr(saved.head, name).items():
            topic_id, partition = map(int, key.split("/"))
            if topic_id in ids:
                by_partition[f"{ids[topic_id]}/{partition}"] = value
    _filter_columnar_rows(queue.opened, [each in ids for each in queue.opened.topic_id])
    queue.opened.topic_id[:] = [ids[each] for each in queue.opened.topic_id]
    kept = frozenset(queue.opened.id)
    _filter_columnar_rows(queue.deliveries, [each in kept for each in queue.deliveries.id])
    return queue


def _renumber_topic_ids(entries: Any, ids: Mapping[int, int]) -> None:
    for index in reversed(range(len(entries))):
        if (new := ids.get(entries[index].topic_id)) is None:
            del entries[index]
        else:
            entries[index].topic_id = new


def _filter_columnar_rows(columns: Any, is_kept: list[bool]) -> None:
    for _, column in columns.ListFields():
        column[:] = list(compress(column, is_kept))
