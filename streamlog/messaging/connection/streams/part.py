"""Stores the entries that one Redis transaction (MULTI and EXEC) adds to a stream."""

from __future__ import annotations

import asyncio

from streamlog.messaging.connection.transaction_parts import CommitPart
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.transport.stream import TopicStream
from streamlog.messaging.transport.stream_writer import (
    PendingAddition,
    finish_additions,
    timestamped_records,
    trim_and_get_entry_ids,
)
from streamlog.messaging.transport.writers import split_into_batches, transactional_append_request
from streamlog.queues.v1.leader_service_pb2 import AppendResponse
from streamlog.transactions.v1.transactions_pb2 import Writer


class StreamCommitPart(CommitPart):
    """The entries that one Redis transaction adds to one stream.

    The entries' callbacks run only if the transaction commits.
    """

    def __init__(self, core: MessagingCore, stream: TopicStream) -> None:
        self._core = core
        self._stream = stream
        self.additions = list[PendingAddition]()
        self.results: list[asyncio.Future[PendingAddition]] = []
        """One future for each entry in `additions`, which completes when the entry has its result."""
        self._append_responses: list[AppendResponse] = []

    @property
    def is_atomic_without_transaction(self) -> bool:
        return len(split_into_batches(self.additions)) == 1

    async def store_without_transaction(self) -> None:
        self._core.destinations.stream_writer(self._stream).add_together(self.additions)
        await asyncio.wait(self.results)

    async def store_in_transaction(self, writer: Writer) -> bool:
        self._append_responses = [
            await self._stream.append(
                transactional_append_request(
                    writer, first_sequence, timestamped_records(batch, self._core.clock)
                )
            )
            for first_sequence, batch in split_into_batches(self.additions)
        ]
        return True

    async def after_commit(self) -> None:
        for (_, batch), append_result in zip(
            split_into_batches(self.additions), self._append_responses, strict=True
        ):
            finish_additions(
                batch, await trim_and_get_entry_ids(self._stream, batch, append_result)
            )
