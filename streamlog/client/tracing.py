"""Creates OpenTelemetry spans, and carries their context in the headers of records.

Names, kinds and attributes follow OpenTelemetry's semantic conventions for messaging spans. The
application's global propagator chooses the headers, which are W3C's by default. Nodes keep a
record's headers through retries, schedules and dead letters, so they need no part in this.

Only a client with `tracing` imports this module.

Invariant: the context is attached only inside a `with` block, and never across a `yield` to the
application, where it would leak into unrelated code.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from opentelemetry import context, propagate, trace
from opentelemetry.propagators.textmap import Getter
from opentelemetry.trace import Link, Span, SpanKind, StatusCode

from streamlog.client.errors import ClientError, NotReady
from streamlog.client.produce.partition_queue import RecordMetadata
from streamlog.client.produce.record_encoder import BYTES_LIKE, Headers, header_pairs
from streamlog.client.produce.record_forms import Sendable, unpack_record
from streamlog.client.queues.message import Message, error_text
from streamlog.client.records import ConsumerRecord
from streamlog.model.hosts import split_address
from streamlog.model.record_set import HEADERS_MAX

HEADERS_WITH_CONTEXT_MAX: Final = HEADERS_MAX - 8
"""The most headers of a record including its trace context, which leaves room for dead-letter headers."""
_PARTITION_ATTRIBUTE: Final = "messaging.destination.partition.id"
_OFFSET: Final = "messaging.streamlog.offset"
_TRACEPARENT_ALIASES: Final = ("googclient_traceparent", "diagnostic-id")
"""The names of `traceparent` in the clients of Google Pub/Sub and of Azure."""
_TRACEPARENT: Final = re.compile("[0-9a-f]{2}-[0-9a-f]{32}-")


class _TracedHeaders(list[tuple[str, bytes | None]]):
    """A list of record headers that needs no further tracing.

    The subclass only serves as a marker, so that a record does not get a second span.
    """


class Tracing:
    """Creates the OpenTelemetry spans for the records that one client sends and processes."""

    def __init__(self, provider: object, client_id: str, address: str) -> None:
        """Trace with `provider`, or with the global provider if it is True. Raises TypeError.

        `address` is the "host:port" that the spans report as the server.
        """
        if provider is not True and not isinstance(provider, trace.TracerProvider):
            raise TypeError(f"tracing is {provider!r}; give True, False or a TracerProvider")
        explicit_provider = provider if isinstance(provider, trace.TracerProvider) else None
        self._tracer = trace.get_tracer("streamlog.client", tracer_provider=explicit_provider)
        self._common_attributes: dict[str, Any] = {"messaging.system": "streamlog"}
        if server := split_address(address):
            self._common_attributes["server.address"], self._common_attributes["server.port"] = (
                server
            )
        if client_id:
            self._common_attributes["messaging.client.id"] = client_id

    @staticmethod
    def is_untraced(headers: Headers | None) -> bool:
        """Return whether these headers come from the application, and have not been traced yet."""
        return type(headers) is not _TracedHeaders

    @contextmanager
    def send_span(
        self, topic: str, headers: Headers | None = None, operation: str = "send"
    ) -> Iterator[TracedSend]:
        """Enclose a call that sends or schedules records in a span.

        The span does not become the current one, because the call may start background tasks.
        """
        header_list = [] if headers is None else header_pairs(headers)
        links = _span_links_to(_extract_context(header_list)) if header_list else []
        kind = SpanKind.CLIENT if links else SpanKind.PRODUCER
        span = self._start_span(operation, "send", topic, {}, kind=kind, links=links)
        try:
            yield TracedSend(span, header_list)
        except BaseException as error:
            _mark_span_failed(span, error)
            raise
        finally:
            span.end()

    @contextmanager
    def create_span(self, topic: str, headers: Headers | None) -> Iterator[Headers]:
        """Enclose the buffering of one record in a span, and yield the headers to send."""
        header_list = _TracedHeaders(() if headers is None else header_pairs(headers))
        if header_list and _span_links_to(_extract_context(header_list)):
            yield header_list  # Its context has been created already.
            return
        span = self._start_span("create", "create", topic, {}, kind=SpanKind.PRODUCER)
        try:
            yield TracedSend(span, header_list).headers
        except NotReady:
            raise  # The caller will try again. A span that never ends is not exported.
        except BaseException as error:
            _mark_span_failed(span, error)
            span.end()
            raise
        span.end()

    @contextmanager
    def process_span(
        self, record: ConsumerRecord | Message[Any], group: str = "", *, nested: bool = False
    ) -> Iterator[None]:
        """Run the `with` block in a "process" span that continues the trace in a record's headers.

        With `nested`, a span that is already active becomes the parent, and the record's trace is only
        linked. Workers do not set it, because a span around a worker would collect all of its records.
        """
        attributes: dict[str, Any] = {
            _PARTITION_ATTRIBUTE: str(record.partition),
            _OFFSET: record.offset,
        }
        if isinstance(record, Message):
            attributes["messaging.destination.subscription.name"] = record.queue.name
            attributes["messaging.message.id"] = record.id
            attributes["messaging.streamlog.delivery_count"] = record.deliveries
        elif group:
            attributes["messaging.consumer.group.name"] = group
        parent = record_context = _extract_context(record.headers)
        links = _span_links_to(record_context)
        active_span_links = _span_links_to(context.get_current())
        if nested and active_span_links:
            # The block sees the baggage of both the caller and the record.
            merged_context = _extract_context(record.headers, context.get_current())
            parent = trace.set_span_in_context(trace.get_current_span(), merged_context)
        else:
            links += active_span_links
        span = self._start_span(
            "process",
            "process",
            record.topic,
            attributes,
            kind=SpanKind.CONSUMER,
            context=parent,
            links=links,
        )
        context_token = context.attach(trace.set_span_in_context(span, parent))
        try:
            yield
        except BaseException as error:
            _mark_span_failed(span, error)
            raise
        finally:
            context.detach(context_token)
            span.end()

    async def run_handler_in_span(
        self,
        failure_of: Callable[[Message[Any]], Awaitable[BaseException | None]],
        message: Message[Any],
    ) -> BaseException | None:
        """Run a queue's handler inside a "process" span for the message, and return its exception.

        `failure_of` runs the handler, and returns its exception or None.
        """
        with self.process_span(message):
            if (error := await failure_of(message)) is not None:
                self.fail_current_span(error)
            return error

    @staticmethod
    def fail_current_span(error: BaseException) -> None:
        """Mark the current span as failed, for a handler's exception that was caught inside the span."""
        _mark_span_failed(trace.get_current_span(), error)

    def _start_span(
        self,
        operation: str,
        operation_type: str,
        topic: str,
        attributes: dict[str, Any],
        **options: Any,
    ) -> Span:
        attributes |= self._common_attributes
        attributes["messaging.operation.name"] = operation
        attributes["messaging.operation.type"] = operation_type
        attributes["messaging.destination.name"] = str(topic)
        return self._tracer.start_span(f"{operation} {topic}", attributes=attributes, **options)


class TracedSend:
    """The span of one call that sends records, with the headers that carry its context."""

    def __init__(self, span: Span, headers: Headers) -> None:
        carrier: dict[str, str] = {}
        propagate.inject(carrier, trace.set_span_in_context(span))
        self._span = span
        self._context_headers = [(name, text.encode()) for name, text in carrier.items()]
        self._span_header_names = set(map(str.lower, carrier)) - {"baggage", "tracestate"}
        """The names of the headers that identify a span."""
        self.headers = self._with_trace_context(headers)
        """The headers that the caller passed to the send call, with the span's trace context added."""

    def _with_trace_context(self, headers: Headers | None) -> Headers:
        """Return a record's headers with this span's trace context added.

        Nothing is added if they already carry a trace context, or if there would be too many headers.
        """
        header_list = _TracedHeaders(() if headers is None else header_pairs(headers))
        existing_headers = _headers_to_text_dict(header_list) if header_list else {}
        has_context = not self._span_header_names.isdisjoint(existing_headers)
        if (
            not has_context
            and len(header_list) + len(self._context_headers) <= HEADERS_WITH_CONTEXT_MAX
        ):
            header_list.extend(
                header
                for header in self._context_headers
                if header[0].lower() not in existing_headers
            )
        return header_list

    def record(self, record: Sendable, *, lists: bool, common: Iterable[Any] = ()) -> Sendable:
        """Return a record to send with the `common` headers and this span's trace context added."""
        value, key, timestamp_ms, headers = unpack_record(record, lists=lists)
        record_headers = () if headers is None else header_pairs(headers)
        return key, value, timestamp_ms, self._with_trace_context([*common, *record_headers])

    def records(
        self, records: Iterable[Sendable] | AsyncIterator[Sendable], *, lists: bool
    ) -> Iterator[Sendable] | AsyncIterator[Sendable]:
        """Return a lazy iterator over the records, each with this span's trace context in its headers."""
        if isinstance(records, Iterable):
            return (self.record(record, lists=lists) for record in records)
        return (self.record(record, lists=lists) async for record in records)

    def counted(self, count: int) -> None:
        """Set the span's attribute for the number of records that the call sent."""
        self._span.set_attribute("messaging.batch.message_count", count)

    def stored(self, place: RecordMetadata) -> RecordMetadata:
        """Set the partition and the offset of the first record on the span, and return `place`."""
        self._span.set_attributes(
            {_PARTITION_ATTRIBUTE: str(place.partition), _OFFSET: place.offset}
        )
        return place


def _headers_to_text_dict(headers: Iterable[Any]) -> dict[str, str]:
    """Convert record headers to a dict of text with lower-case names, for OpenTelemetry's propagator.

    If a name repeats, the last header wins, because Kafka's clients append new ones.
    """
    carrier = {}
    for header in headers:
        match header:  # The producer refuses a header of any other form, with a clear error.
            case (str() as name, value) if isinstance(value, BYTES_LIKE):
                carrier[name.lower()] = bytes(value).decode(errors="replace")
    for alias in _TRACEPARENT_ALIASES:  # Azure's older clients write ids of another form.
        if alias in carrier and _TRACEPARENT.match(carrier[alias]):
            carrier.setdefault("traceparent", carrier[alias])
    return carrier


class _CaseInsensitiveGetter(Getter[dict[str, str]]):
    """Looks up headers for a propagator without regard to the case of their names."""

    def get(self, carrier: dict[str, str], key: str) -> list[str] | None:
        return None if (value := carrier.get(key.lower())) is None else [value]

    def keys(self, carrier: dict[str, str]) -> list[str]:
        return list(carrier)


def _extract_context(
    headers: Iterable[Any], base_context: context.Context | None = None
) -> context.Context:
    base_context = context.Context() if base_context is None else base_context
    with suppress(Exception):  # Another producer's header must never stop a consumer.
        return propagate.extract(
            _headers_to_text_dict(headers), base_context, _CaseInsensitiveGetter()
        )
    return base_context


def _span_links_to(trace_context: context.Context) -> list[Link]:
    span_context = trace.get_current_span(trace_context).get_span_context()
    return [Link(span_context)] if span_context.is_valid else []


def _mark_span_failed(span: Span, error: BaseException) -> None:
    if isinstance(error, GeneratorExit):
        return
    reason = error.reason if isinstance(error, ClientError) else ""
    span.set_attribute("error.type", reason or type(error).__qualname__)
    span.set_status(StatusCode.ERROR, error_text(error))
    span.record_exception(error)
