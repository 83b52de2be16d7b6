"""Tracks which records of `streamlog produce` failed to be stored.

It stops the reading of input after an error that would make the later records fail too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from streamlog.client import ClientError, RecordMetadata, RecordRejected
from streamlog.model.errors import Reason

DeliveryCallback = Callable[[RecordMetadata | None, ClientError | None], None]
"""A callback that receives a record's location or its error."""
LineObserver = Callable[[int, RecordMetadata | None, ClientError | None], None]
"""A callback that receives a line's number, and its record's location or error."""
_GIVE_KEYS_HINT: Final = (
    "give every record a key, with --key-field for CSV and JSON, or --key-separator for lines"
)


class LineDeliveryTracker:
    """Creates the delivery callbacks for one run of `produce`, and counts the failed records."""

    def __init__(self, observer: LineObserver | None) -> None:
        self.failed_count = 0
        self.first_failed_line = 0
        """The number of the first line whose record failed, or 0 if none has."""
        self.first_error: ClientError | None = None
        self.first_invalid_line: tuple[int, ClientError] | None = None
        """The number and the error of the first input line whose record made a node refuse a whole batch."""
        self._batch_error: ClientError | None = None
        self._index_in_failed_batch = 0
        self.has_only_record_rejections = True
        """Whether all failures so far were rejections of single records, so that others can
        succeed.
        """
        self.stop_input: Callable[[], None] | None = None
        """A callback that stops the reading of input. It is called at most once."""
        self.callback_for_line = self._make_callback_factory(observer)

    def _make_callback_factory(
        self, observer: LineObserver | None
    ) -> Callable[[int], DeliveryCallback]:
        """Return a factory that makes the delivery callback for a line number.

        The callback is a callable int, because creating a closure per record would cost a third as
        much as sending it.
        """
        failed = self._add_failure

        class Line(int):
            __slots__ = ()

            def __call__(self, metadata: RecordMetadata | None, error: ClientError | None) -> None:
                if error is not None:
                    error = failed(self, error)
                if observer is not None:
                    observer(self, metadata, error)

        return Line

    def _add_failure(self, line_number: int, error: ClientError) -> ClientError:
        """Count a record that could not be stored, and return the error to show for its input line."""
        if "record_index" in error.metadata:
            error = self._error_for_line(line_number, error)
        self.failed_count += 1
        if not self.first_failed_line or line_number < self.first_failed_line:
            self.first_failed_line = line_number
            self.first_error = error
        if self.has_only_record_rejections and not isinstance(error, RecordRejected):
            self.has_only_record_rejections = False
            self.stop_reading_input()
        return error

    def _error_for_line(self, line_number: int, error: ClientError) -> ClientError:
        """Reword a batch's error for one input line, saying whether that line's record was at fault.

        Users know line numbers, not indexes in batches. This relies on the producer, which reports a
        batch's records in order, and passes the same error object to each.
        """
        self._index_in_failed_batch = (
            self._index_in_failed_batch + 1 if error is self._batch_error else 0
        )
        self._batch_error = error
        invalid_record_index = error.metadata["record_index"]
        is_invalid_record = invalid_record_index == str(self._index_in_failed_batch)
        record_phrase = "this record" if is_invalid_record else "another record of its batch"
        message = error.message.replace(
            f"the record at index {invalid_record_index} of the batch", record_phrase
        )
        if error.reason == Reason.INVALID_BATCH.name and (topic := error.metadata.get("topic")):
            message = (
                f"{record_phrase} has no key, and topic {topic!r} is compacted: {_GIVE_KEYS_HINT}"
            )
        if error.reason == Reason.SCHEMA_VIOLATION.name and "schema_id" not in error.metadata:
            subject = error.metadata["subject"]  # Encoded input would have had a schema id.
            message += f", or add --{subject.rpartition('-')[2]}-subject {subject}"
        line_error = RecordRejected(
            message, reason=error.reason, code=error.code, metadata=error.metadata
        )
        if is_invalid_record and (
            self.first_invalid_line is None or line_number < self.first_invalid_line[0]
        ):
            self.first_invalid_line = line_number, line_error
        return line_error

    def stop_reading_input(self) -> None:
        """Stop reading input, because further records would be lost or are not wanted."""
        stop_input_callback = self.stop_input
        self.stop_input = None
        if stop_input_callback is not None:
            stop_input_callback()
