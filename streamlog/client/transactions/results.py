"""Collects what a pipeline's function returns for one batch of its source.

Each result is serialized at once, because the function may return the same object again after
changing it. The results stay assigned to their inputs, so any part of a batch can be committed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any

from streamlog.client.produce.record_encoder import BYTES_LIKE, copied_headers
from streamlog.client.produce.record_forms import Sendable, unpack_record
from streamlog.client.records import ConsumerRecord

if TYPE_CHECKING:
    from streamlog.client.tracing import Tracing

Serializer = Callable[[Any], bytes] | None


class PipelineResults:
    """The output records of a pipeline's function for one batch, in the order of the input records."""

    def __init__(self, inputs: list[ConsumerRecord], keys: Serializer, values: Serializer) -> None:
        self.inputs = inputs
        self._key_serializer = keys
        self._value_serializer = values
        self._outputs: list[Sendable] = []
        self._first_output_indexes = [0]
        """For each input record, the index in `_outputs` of its first output record.

        The list covers the finished input records and the next one.
        """

    @property
    def finished_input_count(self) -> int:
        """The number of input records that the pipeline's function has finished."""
        return len(self._first_output_indexes) - 1

    @contextmanager
    def processing(self) -> Iterator[Iterable[ConsumerRecord]]:
        """Provide the input records for a `with` block that loops over them.

        `TracedResults` overrides this to open a span for each record.
        """
        yield self.inputs

    def finish_input(self, record: ConsumerRecord, result: object) -> None:
        """Store what the pipeline's function returned for an input record, and count it as finished.

        Raises TypeError, or a serializer's exception.
        """
        for output in result if isinstance(result, list | Iterator) else (result,):
            self.add(record, output)
        self._first_output_indexes.append(len(self._outputs))

    def add(self, record: ConsumerRecord, output: object) -> None:
        """Serialize and store one output that the pipeline's function made from the input `record`.

        Raises TypeError, or a serializer's exception.
        """
        if output is None:
            return
        if isinstance(output, ConsumerRecord):
            raise TypeError("the function returned a ConsumerRecord; return its value instead")
        if not isinstance(output, tuple):
            if type(output) is not bytes and isinstance(output, AsyncIterator):
                raise TypeError("only the asyncio client runs an asynchronous generator")
            output = record.key, output
        value, key, timestamp_ms, headers = unpack_record(output, lists=False)
        key = _serialize("key", key, self._key_serializer)
        value = _serialize("value", value, self._value_serializer)
        if timestamp_ms is None and headers is None:
            self._outputs.append((key, value))
        else:
            headers_copy = None if headers is None else copied_headers(headers)
            self._outputs.append((key, value, timestamp_ms, headers_copy))

    def outputs(self, part: range) -> list[Sendable]:
        """Return the output records of the inputs whose indexes are in `part`."""
        return self._outputs[
            self._first_output_indexes[part.start] : self._first_output_indexes[part.stop]
        ]

    def offsets(self, part: range) -> dict[tuple[str, int], int] | None:
        """Return the offsets to commit for the input records whose indexes are in `part`.

        Return None if `part` reaches the end of the batch, which means to commit the consumer's
        positions.
        """
        if part.stop == len(self.inputs):
            return None
        inputs = self.inputs[part.start : part.stop]
        return {(record.topic, record.partition): record.offset + 1 for record in inputs}


class TracedResults(PipelineResults):
    """Pipeline results whose output records continue the trace of their input record."""

    def __init__(
        self,
        inputs: list[ConsumerRecord],
        keys: Serializer,
        values: Serializer,
        tracing: Tracing,
        group: str,
        target: str,
    ) -> None:
        super().__init__(inputs, keys, values)
        self._tracing = tracing
        self._group = group
        self._target = target

    @contextmanager
    def processing(self) -> Iterator[Iterable[ConsumerRecord]]:
        """Provide the input records, and trace each in its own span until the loop takes the next."""

        def inputs() -> Iterator[ConsumerRecord]:
            for record in self.inputs:
                span_stack.enter_context(self._tracing.process_span(record, self._group))
                yield record
                span_stack.close()

        with ExitStack() as span_stack:
            yield inputs()

    def add(self, record: ConsumerRecord, output: object) -> None:
        if output is not None:
            super().add(record, output)
            value, key, timestamp_ms, headers = unpack_record(self._outputs[-1], lists=False)
            with self._tracing.create_span(self._target, headers) as traced_headers:
                self._outputs[-1] = key, value, timestamp_ms, traced_headers


def _serialize(field_name: str, content: Any, serializer: Serializer) -> bytes | None:
    if content is not None and serializer is not None:
        content = serializer(content)
    if content is None or type(content) is bytes:
        return content
    if isinstance(content, BYTES_LIKE):
        return bytes(content)
    type_name = type(content).__name__
    if serializer is not None:
        raise TypeError(f"the {field_name}_serializer returned a {type_name}; it must return bytes")
    key_origin_note = ", which is the source record's unless the function returns one," * (
        field_name == "key"
    )
    raise TypeError(
        f"the {field_name} of a result{key_origin_note} is of type {type_name}; give bytes, or put a {field_name}_serializer"
        " into the pipeline's producer_options"
    )
