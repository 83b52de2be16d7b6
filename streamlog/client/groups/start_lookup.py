"""Finds start offsets for newly assigned partitions while the others are being read.

One topic must not delay the rest, for example because its leaders are unreachable or this client's
metadata is older than the coordinator's. So each topic is looked up separately, until that succeeds
or its partitions are revoked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from streamlog.client.connections.backoff import Backoff
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.consume.placement import StartOffsetResolver
from streamlog.client.errors import ClientError, TopicUnknown
from streamlog.client.groups.member import LocalMemberState
from streamlog.client.records import TopicPartition

RETRY_MS_FIRST: Final = 20.0
RETRY_MS_MAX: Final = 1_000.0


class MemberStartLookup:
    """Finds the start offsets of a member's partitions in the background."""

    def __init__(
        self,
        placement: StartOffsetResolver,
        metadata: ClusterMetadata,
        member: LocalMemberState,
    ) -> None:
        self._start_resolver = placement
        self._metadata = metadata
        self._member = member
        self._backoff = Backoff(RETRY_MS_FIRST, RETRY_MS_MAX, metadata.environment.random)

    async def run(self) -> None:
        """Look up start offsets whenever partitions need them, until cancelled."""
        while True:
            await self._start_resolver.start_lookup_needed.wait()
            self._start_resolver.start_lookup_needed.clear()
            self._backoff.reset()
            while partitions_by_topic := self._partitions_without_start():
                await asyncio.gather(
                    *map(self._resolve_starts_of_topic, partitions_by_topic.values())
                )
                if self._start_resolver.unresolved_partitions:
                    await asyncio.sleep(self._backoff.next_delay_ms() / 1_000)

    def _partitions_without_start(self) -> dict[str, dict[TopicPartition, int]]:
        """Return the partitions without a start offset, with their topic ids, grouped by topic."""
        partitions_by_topic: dict[str, dict[TopicPartition, int]] = {}
        for topic_partition in self._start_resolver.unresolved_partitions:
            owned_partition = self._member.owned_by_name.get(topic_partition)
            if owned_partition is not None:
                partitions_by_topic.setdefault(topic_partition.topic, {})[topic_partition] = (
                    owned_partition.partition[0]
                )
        return partitions_by_topic

    async def _resolve_starts_of_topic(self, topic_ids: Mapping[TopicPartition, int]) -> None:
        topic_name = next(iter(topic_ids)).topic
        try:
            cached_topic = await self._metadata.topic(topic_name)
            if cached_topic.topic_id not in topic_ids.values():
                await self._metadata.refresh()  # The topic was recreated.
            await self._start_resolver.place(topic_ids)
        except ValueError:
            pass  # The nodes that were asked do not know all of its partitions yet.
        except TopicUnknown:
            pass  # The topic is too new, or it was deleted and the coordinator will revoke it.
        except ClientError as error:
            if not error.retriable:
                for topic_partition in topic_ids:
                    self._start_resolver.hold(topic_partition)
                self._start_resolver.fetcher.report_error(error)
