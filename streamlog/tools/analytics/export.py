"""Runs an export from its plan to the complete file. `partial_export` keeps what survives a crash."""

from __future__ import annotations

import functools
import json
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import Final

import pyarrow as pa
import pyarrow.parquet

from streamlog.client import Client, ClientError, SchemaUnknown, Split
from streamlog.client.arrow.registered_values import ONLY_SCHEMAS, registry_metadata_of
from streamlog.client.arrow.values import ArrowLayout, InvalidValue, Values
from streamlog.client.schemas.cache import SchemaCache
from streamlog.model.command_failure import CommandFailed
from streamlog.model.position_specs import PartitionSelection
from streamlog.model.text import format_count
from streamlog.schemas import InvalidPayload, split_header
from streamlog.tools.analytics.file_formats import encode, read_row_groups
from streamlog.tools.analytics.partial_export import ExportCheckpoint, PartialExport
from streamlog.tools.analytics.source import AnalyticsSource
from streamlog.tools.analytics.threads import run_in_thread
from streamlog.tools.reporting import Reporter

CHECKPOINT_EVERY_S: Final = 1.0


async def export_topics(
    source: AnalyticsSource,
    partition_selections: Sequence[PartitionSelection],
    file_format: str,
    unfinished_export: PartialExport,
    *,
    chooses_form: bool,
) -> int:
    """Export the chosen partitions to a file, and return the number of records.

    `chooses_form` means that this function decides how values are exported. They then get one column
    per field if they all have a registered schema, and a hint is printed if the first value is a JSON
    object. Raises CommandFailed, ClientError and OSError.
    """
    checkpoint = unfinished_export.checkpoint
    if checkpoint is None or not checkpoint.result:
        unfinished_export.check_destination()
        async with source.connect() as client:
            if checkpoint is None:
                splits = await source.plan_splits(client, partition_selections)
                choose_columns = (
                    _detect_value_columns if chooses_form else AnalyticsSource.resolve_value_columns
                )
                value_columns = await choose_columns(source, client, splits)
                checkpoint = ExportCheckpoint(
                    unfinished_export.request, splits, _serialize_value_schema(value_columns)
                )
            else:
                value_columns = _value_columns_for_resume(source, checkpoint, chooses_form)
                source.reporter.note(f"resuming after {format_count(checkpoint.records, 'record')}")
            reader = client.read_splits(checkpoint.splits)
            async with aclosing(
                reader.iter_arrow(value_columns, keep_invalid=source.keep_invalid)
            ) as batches:
                should_suggest_json = chooses_form and not registry_metadata_of(value_columns)
                export_batches = (
                    _with_json_hint(batches, source.reporter) if should_suggest_json else batches
                )
                await _append_batches(
                    export_batches, file_format, unfinished_export, checkpoint, source.reporter
                )
        checkpoint.result = unfinished_export.data.name
        if file_format == "parquet":
            await _convert_to_parquet(
                unfinished_export,
                ArrowLayout(value_columns, source.keep_invalid).schema,
                checkpoint.records,
                source.reporter,
            )
            checkpoint.result = unfinished_export.parquet_path.name
        unfinished_export.save_checkpoint(checkpoint)
    unfinished_export.move_to_destination(checkpoint.result)
    return checkpoint.records


async def _detect_value_columns(
    source: AnalyticsSource, client: Client, splits: Sequence[Split]
) -> Values:
    """Return the Arrow schema of the values' fields if all have a registered schema, or else "bytes".

    A binary value may begin with a schema id's header by chance, so the first value must also be valid
    for the schema that it names.
    """
    note = source.reporter.note
    async with aclosing(client.read_splits(splits).iter_arrow(threads=1)) as batches:
        values = (await anext(batches))["value"].drop_null()
    schema_id, payload = (len(values) and split_header(values[0].as_py())) or (0, b"")
    if not schema_id:
        return "bytes"
    try:
        async with client.admin() as admin:
            (await SchemaCache(admin).get(schema_id)).validate(payload)
    except (SchemaUnknown, InvalidPayload):
        return "bytes"
    except (ClientError, ModuleNotFoundError) as error:
        note(f"the values stay bytes, although they may have a registered schema: {error}")
        return "bytes"
    with suppress(InvalidValue, ValueError):
        value_schema = await replace(source, values="schema").resolve_value_columns(client, splits)
        if registry_metadata_of(value_schema) == ONLY_SCHEMAS:
            note(
                "the values have a registered schema, so each of its fields gets a column;"
                " --values bytes exports them as they are stored"
            )
            return value_schema
    note(
        "the values stay bytes, because not all of them fit the columns of a registered schema;"
        " --values schema --keep-invalid gives columns to those that do"
    )
    return "bytes"


async def _with_json_hint(
    batches: AsyncIterator[pa.RecordBatch], reporter: Reporter
) -> AsyncIterator[pa.RecordBatch]:
    """Yield the batches unchanged, and suggest `--values json` if the first value is a JSON object."""
    is_first = True
    async for batch in batches:
        if is_first and len(batch):
            is_first = False
            with suppress(ValueError, RecursionError):
                if isinstance(json.loads(batch["value"][0].as_py() or b""), dict):
                    reporter.note(
                        "the values look like JSON; --values json gives each field a column"
                    )
        yield batch


def _serialize_value_schema(values: Values) -> str:
    """Return the Arrow schema of the values in hexadecimal, as a checkpoint stores it."""
    schema = values if isinstance(values, pa.Schema) else ArrowLayout(values, False).schema
    return bytes(schema.serialize()).hex()


def _value_columns_for_resume(
    source: AnalyticsSource, checkpoint: ExportCheckpoint, should_detect_value_format: bool
) -> Values:
    """Return how a resumed export must decode values, so that it keeps the columns that it began with."""
    value_schema = pa.ipc.read_schema(pa.py_buffer(bytes.fromhex(checkpoint.fields)))
    if source.needs_first_pass or (
        should_detect_value_format and registry_metadata_of(value_schema)
    ):
        return value_schema
    if _serialize_value_schema(source.values) != checkpoint.fields:
        raise CommandFailed(
            "--values has other fields than when the export began; --start-over discards it"
        )
    return source.values


async def _append_batches(
    batches: AsyncIterator[pa.RecordBatch],
    file_format: str,
    unfinished_export: PartialExport,
    checkpoint: ExportCheckpoint,
    reporter: Reporter,
) -> None:
    """Append the batches to the export's data file, and regularly save the progress as a checkpoint."""
    remaining_splits = {(split.topic, split.partition): split for split in checkpoint.splits}

    def write(batch: pa.RecordBatch) -> None:
        checkpoint.size_bytes += data_file.write(
            encode(batch, file_format, is_first=not checkpoint.size_bytes)
        )
        data_file.flush()
        checkpoint.records += len(batch)
        partitions = pa.table(batch).group_by(["topic", "partition"], use_threads=False)
        for max_offset_row in partitions.aggregate([("offset", "max")]).to_pylist():
            topic_partition = max_offset_row["topic"], max_offset_row["partition"]
            remaining_splits[topic_partition] = replace(
                remaining_splits[topic_partition], start=max_offset_row["offset_max"] + 1
            )

    def save() -> None:
        checkpoint.splits = list(remaining_splits.values())
        unfinished_export.save_checkpoint(checkpoint)

    def offsets_left() -> int:
        return sum(split.end - split.start for split in remaining_splits.values())

    checkpoint_due_s, total_offset_count = (
        0.0,
        offsets_left(),
    )  # A compacted topic has far fewer records than offsets.
    with unfinished_export.open_data() as data_file:
        async with reporter.meter() as progress:
            async for batch in batches:
                await run_in_thread(functools.partial(write, batch))
                progress.records += len(batch)
                progress.size_bytes += batch.nbytes
                if time.monotonic() >= checkpoint_due_s:
                    progress.share = (
                        1 - offsets_left() / total_offset_count if total_offset_count else None
                    )
                    await run_in_thread(save)
                    checkpoint_due_s = time.monotonic() + CHECKPOINT_EVERY_S
    remaining_splits.clear()
    await run_in_thread(save)


async def _convert_to_parquet(
    unfinished_export: PartialExport, schema: pa.Schema, record_count: int, reporter: Reporter
) -> None:
    """Convert the exported Arrow streams into the Parquet file."""
    row_groups = read_row_groups(unfinished_export.data)
    written_count = 0
    try:
        with (
            reporter.status() as status,
            # Given a name, pyarrow would take "12:00.parquet" for a URI.
            unfinished_export.parquet_path.open("wb") as file,
            pyarrow.parquet.ParquetWriter(file, schema, compression="zstd") as writer,
        ):
            while (row_group := await run_in_thread(lambda: next(row_groups, None))) is not None:
                await run_in_thread(functools.partial(writer.write_table, row_group))
                written_count += len(row_group)
                status.show(f"writing Parquet: {written_count:,} of {record_count:,} records")
    except BaseException:
        unfinished_export.parquet_path.unlink(missing_ok=True)  # It may be what filled the disk.
        raise
