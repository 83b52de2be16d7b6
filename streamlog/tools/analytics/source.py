"""Turns the options of `export` and `query` into splits and columns."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Final

from streamlog.client import Client, Split
from streamlog.client.arrow.values import InvalidValue, Values
from streamlog.client.log import LOG
from streamlog.client.operate.places import resolve_position_to_offsets
from streamlog.model.command_failure import CommandFailed
from streamlog.model.position_specs import (
    PartitionSelection,
    PositionRange,
    PositionSpec,
    check_offset_in_range,
    clamp_offset,
)
from streamlog.tools.client_events import EventNoteHandler
from streamlog.tools.reporting import Reporter

STATUS_EVERY_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class AnalyticsSource:
    """The input of an export or a query: the cluster, the range to read, and how to decode values."""

    new_client: Callable[[], Client]
    range: PositionRange
    values: Values
    keep_invalid: bool
    reporter: Reporter

    @property
    def needs_first_pass(self) -> bool:
        """Whether the records must be read once beforehand, to find the columns."""
        return self.values in ("json", "schema")

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Client]:
        """Yield a connected client, and turn the block's decoding problems into messages for the user.

        An InvalidValue becomes a CommandFailed that suggests `--keep-invalid`. If a value has a field
        that its schema does not declare, the user is notified that the field gets no column.
        """
        loop = asyncio.get_running_loop()

        def note(text: str) -> None:
            loop.call_soon_threadsafe(self.reporter.note, text)  # A decoding thread logs the event.

        LOG.addHandler(omitted_field_handler := EventNoteHandler(note, "field_left_out"))
        try:
            async with self.new_client() as client:
                yield client
        except InvalidValue as error:
            raise CommandFailed(
                f"{error.problem}; --keep-invalid puts such values into the column invalid_value,"
                " --values bytes leaves all as they are"
            ) from error
        except ModuleNotFoundError as error:  # A value has a schema, which needs an extra.
            raise CommandFailed(str(error)) from None
        finally:
            LOG.removeHandler(omitted_field_handler)

    async def plan_splits(
        self, client: Client, partition_selections: Sequence[PartitionSelection]
    ) -> list[Split]:
        """Return the offset range to read from each chosen partition.

        Raises CommandFailed, ClientError and ValueError.
        """
        splits_by_partition = {
            (whole_split.topic, whole_split.partition): whole_split
            for selection in partition_selections
            for whole_split in await client.read(
                selection.topic, partitions=selection.numbers
            ).splits()
        }
        bounds = {
            topic_partition: (log.start, log.end)
            for topic_partition, log in splits_by_partition.items()
        }
        check_offset_in_range(self.range.start, bounds)
        async with client.admin() as admin:
            start_offsets = await resolve_position_to_offsets(
                admin, client.consumer, self.range.start, bounds
            )
            end_offsets = await resolve_position_to_offsets(
                admin, client.consumer, self.range.until or PositionSpec("end"), bounds
            )
        splits = []
        for topic_partition, log in splits_by_partition.items():
            start = clamp_offset(start_offsets[topic_partition], bounds[topic_partition])
            splits.append(
                replace(
                    log,
                    start=start,
                    end=clamp_offset(end_offsets[topic_partition], (start, log.end)),
                )
            )
        return splits

    async def resolve_value_columns(self, client: Client, splits: Sequence[Split]) -> Values:
        """Return the `values` option, with "json" or "schema" replaced by an Arrow schema of the fields.

        Finding the fields takes an extra pass over the records of `splits`.
        """
        if not self.needs_first_pass:
            return self.values
        reader = client.read_splits(splits)
        find_schema = reader.json_schema if self.values == "json" else reader.value_schema
        schema_task = asyncio.create_task(find_schema(keep_invalid=self.keep_invalid))
        try:
            with self.reporter.status() as status:
                while not (await asyncio.wait([schema_task], timeout=STATUS_EVERY_S))[0]:
                    status.show(f"finding the fields of the values: {reader.progress.share:.0%}")
        finally:
            schema_task.cancel()
            await asyncio.wait([schema_task])
        return schema_task.result()
