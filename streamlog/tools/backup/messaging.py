"""Chooses the virtual hosts, exchanges, stored queues and bindings of a restore. It does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.backup.v1.state_pb2 import State, Topic
from streamlog.messaging.catalog.decisions import CatalogDraft
from streamlog.messaging.catalog.state import CatalogMachine, decode_entry, encode_entry
from streamlog.messaging.catalog.topology import Topology, in_dependency_order
from streamlog.messaging.v1.catalog_pb2 import ACTION_DECLARE, Change
from streamlog.model.internal_topics import MESSAGING_TOPIC
from streamlog.model.messaging.entries import (
    EXCHANGE,
    QUEUE,
    TOPIC,
    CatalogBinding,
    CatalogEntry,
    CatalogExchange,
    CatalogQueue,
    CatalogVirtualHost,
    entry_key,
)
from streamlog.model.messaging.names import (
    DELAY_PREFIX,
    FORWARDER_PREFIX,
    STORED_PREFIX,
)
from streamlog.model.purposes import infer_purpose
from streamlog.model.settings.topic import QUEUE_PURPOSE as OF_QUEUE
from streamlog.model.settings.topic import TopicConfig
from streamlog.queues.core.definition import bound_topics
from streamlog.queues.v1.queues_pb2 import QueueChange

CATALOG_SOURCE: Final = f"{MESSAGING_TOPIC}/0"
"""The name of the section of a backup's state that holds the messaging catalog."""


def is_stored_queue_topic(topic: Topic) -> bool:
    """Return whether a topic was created for the messages of a broker queue, such as AMQP's."""
    return infer_purpose(topic.name, TopicConfig.from_stored(topic.settings)) == OF_QUEUE


class SavedMessagingCatalog:
    """The virtual hosts, exchanges, queues and bindings in a backup. It chooses which ones to restore."""

    def __init__(self, manifest: Manifest, saved: State) -> None:
        self._cut_id = manifest.cut_id
        self._topics = {
            saved_topic.topic.name: saved_topic.topic for saved_topic in manifest.topics
        }
        self._entries = in_dependency_order(map(decode_entry, saved.messaging))
        self._queues = {
            entry.stored_name: entry for entry in self._entries if isinstance(entry, CatalogQueue)
        }
        saved_names = {*self._topics, *(native_queue.head.name for native_queue in saved.queues)}
        self.topics_of_unused_queues = {
            name for name, queue in self._queues.items() if not queue.forward_to
        } - saved_names
        """The topic names of the stored queues that never had a message, and so have no topic."""

    def topics_of_deleted_queues(self) -> set[str]:
        """Return the backed-up topics that belonged to broker queues deleted before the backup."""
        return {name for name, topic in self._topics.items() if is_stored_queue_topic(topic)} - set(
            self._queues
        )

    def is_orphaned_queue(self, native_queue: QueueChange) -> bool:
        """Return whether a native queue only served a broker queue whose topic the backup lacks.

        That includes a broker queue that had been deleted. Such a native queue is not restored.
        """
        name = native_queue.head.name
        if queue := self._queues.get(name):
            return _topic_of(queue) not in self._topics
        if list(bound_topics(native_queue.definition)) == [name] and name.startswith(STORED_PREFIX):
            return name not in self._topics or is_stored_queue_topic(self._topics[name])
        return name.startswith(STORED_PREFIX) and f".{FORWARDER_PREFIX}" in name

    def entries_to_declare(
        self, restored_topics: Collection[str], cluster_state: State, *, is_whole: bool
    ) -> list[bytes]:
        """Return the encoded catalog entries to restore, such as exchanges, in dependency order.

        `restored_topics` names the topics that are restored. Raises StreamlogError if the target cluster's
        catalog would refuse an entry.
        """
        snapshot = Change(version=1, put=cluster_state.messaging).SerializeToString()
        catalog_draft = CatalogDraft(CatalogMachine().restore(snapshot))
        chosen_entries = (
            self._choose_all_entries(restored_topics)
            if is_whole
            else self._choose_entries_of_topics(restored_topics)
        )
        return [
            encode_entry(entry)
            for entry in map(self._with_new_queue_id, chosen_entries)
            if _binding_destination_exists(entry, catalog_draft.topology)
            and catalog_draft.apply_command(ACTION_DECLARE, entry)
        ]

    def _choose_all_entries(self, restored_topics: Collection[str]) -> list[CatalogEntry]:
        """Return all catalog entries, except the queues whose topics are excluded from the restore.

        A queue whose own topic is not in the backup is restored empty.
        """
        known_topics = {*self._topics, *self.topics_of_unused_queues}
        return [
            entry
            for entry in self._entries
            if not isinstance(entry, CatalogQueue)
            or _topic_of(entry) in restored_topics
            or not (entry.source_topic or entry.stored_name in known_topics)
        ]

    def _choose_entries_of_topics(self, restored_topics: Collection[str]) -> list[CatalogEntry]:
        """Return the restored topics' queues and bindings, with their exchanges and virtual hosts."""
        queues = [queue for queue in self._queues.values() if _topic_of(queue) in restored_topics]
        queue_keys = {(queue.vhost, queue.name) for queue in queues}
        target_exchanges = {
            (queue.vhost, queue.forward_to)
            for queue in queues
            if queue.forward_to and not queue.name.startswith(DELAY_PREFIX)
        }
        bindings = [
            entry
            for entry in self._entries
            if isinstance(entry, CatalogBinding)
            and (
                (entry.kind == QUEUE and (entry.vhost, entry.destination) in queue_keys)
                or (entry.kind == TOPIC and entry.destination in restored_topics)
                or (entry.vhost, entry.source) in target_exchanges
            )
        ]
        entry_keys = set(map(entry_key, _with_vhosts_and_exchanges([*queues, *bindings])))
        return [entry for entry in self._entries if entry_key(entry) in entry_keys]

    def _with_new_queue_id(self, entry: CatalogEntry) -> CatalogEntry:
        """Give a queue a new id, and forget its earlier consumers and any deletion under way."""
        if not isinstance(entry, CatalogQueue):
            return entry
        return entry._replace(
            queue_id=(entry.queue_id ^ self._cut_id) or 1, was_consumed=False, fence=0
        )


def _topic_of(queue: CatalogQueue) -> str:
    return queue.source_topic or queue.stored_name


def _with_vhosts_and_exchanges(
    entries: Sequence[CatalogQueue | CatalogBinding],
) -> Iterator[CatalogEntry]:
    for entry in entries:
        yield entry
        yield CatalogVirtualHost(entry.vhost)
        yield CatalogExchange(
            entry.vhost, entry.forward_to if isinstance(entry, CatalogQueue) else entry.source
        )


def _binding_destination_exists(entry: CatalogEntry, topology: Topology) -> bool:
    if not isinstance(entry, CatalogBinding) or entry.kind == TOPIC:
        return True
    if entry.kind == EXCHANGE:
        return topology.exchange(entry.vhost, entry.destination) is not None
    return (entry.vhost, entry.destination) in topology.queues
