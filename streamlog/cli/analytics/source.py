"""What `export` and `query` read: from their options to splits, columns and record batches."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

import pyarrow as pa
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from streamlog.cli.places import TopicChoice, offsets_at
from streamlog.cli.progress import PAUSE_S, StatusLine
from streamlog.cli.records.consuming import refuse_outside
from streamlog.cli.records.positions import parse_range
from streamlog.cli.remote import policy
from streamlog.cli.target import Target
from streamlog.client import Client, Split
from streamlog.client.arrow.values import InvalidValue, Values
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.places import Place, clipped
from streamlog.model.text import first_of

_TYPES: Final = {
    "string": pa.string(),
    "int64": pa.int64(),
    "uint64": pa.uint64(),
    "float64": pa.float64(),
    "bool": pa.bool_(),
    "timestamp": pa.timestamp("us", "UTC"),
}


class Source:
    """A cluster, and the options that say what to read of it. Raises CommandFailed."""

    def __init__(self, target: Target, start: str, values: str, keep_invalid: bool) -> None:
        self._target = target
        self._range = parse_range("--from", start)
        self.values = _parse_values(values)
        self.keep_invalid = keep_invalid

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Client]:
        """A client; an invalid value is told with the command line's ways out."""
        try:
            async with Client(**self._target.connection(), policy=policy()) as client:
                yield client
        except InvalidValue as error:
            raise CommandFailed(
                f"{error.problem}; --keep-invalid puts such values into the column invalid_value,"
                " --values bytes leaves all as they are"
            ) from error

    async def splits(self, client: Client, choices: Sequence[TopicChoice]) -> list[Split]:
        """One for each partition. Raises CommandFailed, ClientError, ValueError."""
        logs = {
            (log.topic, log.partition): log
            for choice in choices
            for log in await client.read(choice.topic, partitions=choice.numbers).splits()
        }
        bounds = {pair: (log.start, log.end) for pair, log in logs.items()}
        refuse_outside(self._range.start, bounds)
        async with client.admin() as admin:
            starts = await offsets_at(admin, self._target, self._range.start, bounds)
            ends = await offsets_at(admin, self._target, self._range.until or Place("end"), bounds)
        splits = []
        for pair, log in logs.items():
            start = clipped(starts[pair], bounds[pair])
            splits.append(replace(log, start=start, end=clipped(ends[pair], (start, log.end))))
        return splits

    async def values_of(self, client: Client, splits: Sequence[Split]) -> Values:
        """`values`, with the schema of these splits in place of "json"."""
        if self.values != "json":
            return self.values
        reading = client.read_splits(splits)
        finding = asyncio.create_task(reading.json_schema(keep_invalid=self.keep_invalid))
        try:
            with StatusLine() as status:
                while not (await asyncio.wait([finding], timeout=PAUSE_S))[0]:
                    status.show(f"finding the fields of the values: {reading.progress.share:.0%}")
        finally:
            finding.cancel()
            await asyncio.wait([finding])
        return finding.result()


def _parse_values(text: str) -> Values:
    form, _, rest = text.partition(":")
    if text in ("bytes", "json"):
        return text
    if form == "json":
        return pa.schema(map(_field, rest.split(",")))
    if form == "protobuf" and ":" in rest:
        return _message(*rest.rsplit(":", 1))
    raise _wrong(f"{text!r} is none of bytes, json, json:NAME=TYPE,... and protobuf:FILE:MESSAGE")


def _field(text: str) -> pa.Field:
    name, _, kind = map(str.strip, text.rpartition("="))
    if not name or kind not in _TYPES:
        raise _wrong(f"{text!r} is not NAME=TYPE; types are {', '.join(_TYPES)}")
    return pa.field(name, _TYPES[kind])


def _message(path: str, name: str) -> type[Message]:
    pool = DescriptorPool()
    try:
        files = FileDescriptorSet.FromString(Path(path).read_bytes()).file
        for file in files:
            pool.Add(file)
    except (OSError, DecodeError, TypeError) as error:
        raise _wrong(
            f"{path} is no descriptor set ({error}); 'protoc --include_imports -o FILE' writes one"
        ) from None
    try:
        return GetMessageClass(pool.FindMessageTypeByName(name))
    except KeyError:
        names = [f"{f.package}.{m.name}".lstrip(".") for f in files[::-1] for m in f.message_type]
        raise _wrong(f"{path} has no message {name!r}, but {first_of(names)}") from None


def _wrong(problem: str) -> CommandFailed:
    return CommandFailed(f"--values: {problem}", EXIT_USAGE)
