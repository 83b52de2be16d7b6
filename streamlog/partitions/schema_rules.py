"""Defines the interface through which every append path validates records against a topic's schemas.

`streamlog.registry.validation` implements it. Callers first test `TopicConfig.validates_schemas`,
so a topic without validation never gets here.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, Protocol

from streamlog.cluster.metadata.state import Topic
from streamlog.model.batch import BatchDraft
from streamlog.model.errors import StreamlogError


class KeyAndValue(Protocol):
    """A Protobuf message with an optional key and an optional value, such as a record."""

    @property
    def key(self) -> bytes: ...

    @property
    def value(self) -> bytes: ...

    def HasField(self, field_name: Literal["key", "value"], /) -> bool: ...  # noqa: N802


class SchemaRules(Protocol):
    """Validates produced records against their topic's schemas in the schema registry.

    An invalid record gets SCHEMA_VIOLATION. If a record cannot be checked, the error is
    SCHEMA_REGISTRY_UNAVAILABLE, which is retriable, or says why this node cannot parse the schema.
    """

    async def check_batch(self, topic: Topic, draft: BatchDraft) -> None:
        """Raise StreamlogError unless all records of the batch match their topic's schemas."""

    async def find_invalid_records(
        self, topic: Topic, records: Sequence[KeyAndValue], record_label: str = "the record"
    ) -> dict[int, StreamlogError]:
        """Return an error for each record that fails schema validation, keyed by the record's index.

        `record_label` supplies the words that identify a record in its error message.
        """
