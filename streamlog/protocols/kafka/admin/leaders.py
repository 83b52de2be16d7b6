"""Waits for the leaders of partitions, so that clients rarely see an election in progress.

Kafka's controller names a leader when it creates a partition. Here the replicas elect one a moment
later, and some clients (kafka-go) connect to whichever leader a topic without an error has.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from streamlog.cluster.metadata.state import Partition, Topic
from streamlog.partitions.leaders import known_leader
from streamlog.protocols.kafka.api import KafkaNodeServices

ELECTION_WAIT_MS: Final = 1_000
"""How long a request that only describes topics waits for their elections."""
ENTRIES_PER_TURN: Final = 500
"""A handler yields to the event loop after this many topics and partitions."""
POLL_S: Final = 0.01


async def await_elections(
    node_services: KafkaNodeServices, topics: Iterable[Topic], wait_ms: float
) -> None:
    """Wait at most `wait_ms` until every partition of these topics has a leader.

    Partitions with too few live replicas to elect a leader are not waited for.
    """
    group_host = node_services.raft
    node_id = node_services.settings.current.node_id
    live_node_ids = group_host.live_nodes()
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_ms / 1_000):
            partitions = (partition for topic in topics for partition in topic.partitions)
            for count, partition in enumerate(partitions, start=1):
                while not known_leader(group_host, node_id, partition.group_id, live_node_ids):
                    if not _has_live_majority(node_services, partition):
                        break
                    await asyncio.sleep(POLL_S)
                    live_node_ids = group_host.live_nodes()
                if count % ENTRIES_PER_TURN == 0:
                    await asyncio.sleep(0)


def is_electing_first_leaders(
    node_services: KafkaNodeServices, topic: Topic, leaderless_partitions: list[Partition]
) -> bool:
    """Return whether a partition of a new topic is still electing its first leader.

    The whole topic is then reported as LEADER_NOT_AVAILABLE. A partition that was added later, has lost
    its leader or is offline gets its own error instead, as in Kafka. The reason is that an error for the
    whole topic makes clients stop using its other partitions, and makes consumer groups rebalance.
    """
    has_added_partitions = topic.routing_epoch > 1
    return not has_added_partitions and any(
        _has_never_had_leader(node_services, partition)
        and _has_live_majority(node_services, partition)
        for partition in leaderless_partitions
    )


def _has_never_had_leader(node_services: KafkaNodeServices, partition: Partition) -> bool:
    """Return whether a partition is known to have had no leader since its creation.

    Leaders are remembered only in memory, so this is False for a partition that was created before this
    node started. A local log with any entry also means False, because every new leader appends one.
    """
    if not node_services.cluster.is_partition_new_since_start(partition):
        return False
    replica = node_services.raft.groups.get(partition.group_id)
    is_empty = replica is None or replica.log.end.end == 0
    return is_empty and node_services.raft.leader_of(partition.group_id) is None


def _has_live_majority(node_services: KafkaNodeServices, partition: Partition) -> bool:
    """Return whether the partition exists and has a majority of its replicas on live nodes."""
    if node_services.cluster.view.topic_by_id(partition.topic_id) is None:
        return False
    live_node_ids = node_services.raft.live_nodes()
    return 2 * sum(node in live_node_ids for node in partition.node_ids) > len(partition.replicas)
