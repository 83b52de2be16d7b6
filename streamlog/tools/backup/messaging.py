"""Chooses the virtual hosts, exchanges, stored queues and bindings of a restore. It does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.backup.v1.state_pb2 import State, Topic
from streamlog.messaging.catalog.decisions import Draft
from streamlog.messaging.catalog.state import CatalogMachine, decode_entry, encode_entry
from streamlog.messaging.catalog.topology import Topology, in_order
from streamlog.messaging.v1.catalog_pb2 import ACTION_DECLARE, Change
from streamlog.model.internal_topics import MESSAGING
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    TOPIC,
    Binding,
    Entry,
    Exchange,
    Queue,
    VirtualHost,
    key_of,
)
from streamlog.model.messaging.names import (
    DELAY_PREFIX,
    FORWARDER_PREFIX,
    STORED_PREFIX,
)
from streamlog.model.purposes import former_purpose
from streamlog.model.settings.topic import QUEUE as OF_QUEUE
from streamlog.model.settings.topic import TopicConfig
from streamlog.queues.core.definition import bound_topics
from streamlog.queues.v1.queues_pb2 import QueueChange

CATALOG: Final = f"{MESSAGING}/0"
"""The name of the catalog among the sources of a cut."""


def is_of_queue(topic: Topic) -> bool:
    """Return whether a topic was created for a stored queue."""
    return former_purpose(topic.name, TopicConfig.from_stored(topic.settings)) == OF_QUEUE


class SavedCatalog:
    """The messaging catalog of a backup."""

    def __init__(self, manifest: Manifest, saved: State) -> None:
        self._cut_id = manifest.cut_id
        self._topics = {each.topic.name: each.topic for each in manifest.topics}
        self._entries = in_order(map(decode_entry, saved.messaging))
        self._queues = {each.stored_name: each for each in self._entries if isinstance(each, Queue)}
        stored = {*self._topics, *(each.head.name for each in saved.queues)}
        self.unused = {name for name, each in self._queues.items() if not each.forward_to} - stored
        """The topic names of the stored queues that never had a message, and so have no topic."""

    def leftover_topics(self) -> set[str]:
        """Return the saved topics whose queues had been deleted."""
        return {name for name, each in self._topics.items() if is_of_queue(each)} - set(
            self._queues
        )

    def is_leftover(self, native: QueueChange) -> bool:
        """Return whether a native queue belongs to a stored queue whose messages the backup lacks."""
        name = native.head.name
        if queue := self._queues.get(name):
            return _topic_of(queue) not in self._topics
        if list(bound_topics(native.definition)) == [name] and name.startswith(STORED_PREFIX):
            return name not in self._topics or is_of_queue(self._topics[name])
        return name.startswith(STORED_PREFIX) and f".{FORWARDER_PREFIX}" in name

    def additions(
        self, restored: Collection[str], present: State, *, is_whole: bool
    ) -> list[bytes]:
        """Return the entries to declare with the restored topics, in a valid order.

        Raises StreamlogError if the cluster's catalog would refuse one of them.
        """
        snapshot = Change(version=1, put=present.messaging).SerializeToString()
        draft = Draft(CatalogMachine().restore(snapshot))
        chosen = self._all(restored) if is_whole else self._of_topics(restored)
        return [
            encode_entry(each)
            for each in map(self._renewed, chosen)
            if _has_destination(each, draft.topology) and draft.decide(ACTION_DECLARE, each)
        ]

    def _all(self, restored: Collection[str]) -> list[Entry]:
        """Choose all entries except queues of excluded topics. A queue without a saved topic is empty."""
        known = {*self._topics, *self.unused}
        return [
            each
            for each in self._entries
            if not isinstance(each, Queue)
            or _topic_of(each) in restored
            or not (each.source_topic or each.stored_name in known)
        ]

    def _of_topics(self, restored: Collection[str]) -> list[Entry]:
        """Choose the queues of the restored topics, their bindings, and the entries that both need."""
        queues = [each for each in self._queues.values() if _topic_of(each) in restored]
        names = {(each.vhost, each.name) for each in queues}
        fed = {
            (each.vhost, each.forward_to)
            for each in queues
            if each.forward_to and not each.name.startswith(DELAY_PREFIX)
        }
        bindings = [
            each
            for each in self._entries
            if isinstance(each, Binding)
            and (
                (each.kind == QUEUE and (each.vhost, each.destination) in names)
                or (each.kind == TOPIC and each.destination in restored)
                or (each.vhost, each.source) in fed
            )
        ]
        keys = set(map(key_of, _with_parents([*queues, *bindings])))
        return [each for each in self._entries if key_of(each) in keys]

    def _renewed(self, entry: Entry) -> Entry:
        """Give a queue a new id, and forget its earlier consumers and any deletion under way."""
        if not isinstance(entry, Queue):
            return entry
        return entry._replace(
            queue_id=(entry.queue_id ^ self._cut_id) or 1, was_consumed=False, fence=0
        )


def _topic_of(queue: Queue) -> str:
    return queue.source_topic or queue.stored_name


def _with_parents(entries: Sequence[Queue | Binding]) -> Iterator[Entry]:
    for each in entries:
        yield each
        yield VirtualHost(each.vhost)
        yield Exchange(each.vhost, each.forward_to if isinstance(each, Queue) else each.source)


def _has_destination(entry: Entry, topology: Topology) -> bool:
    if not isinstance(entry, Binding) or entry.kind == TOPIC:
        return True
    if entry.kind == EXCHANGE:
        return topology.exchange(entry.vhost, entry.destination) is not None
    return (entry.vhost, entry.destination) in topology.queues
