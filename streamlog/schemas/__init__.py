"""Parses and compares schemas, and reads and writes the payloads that they describe.

This package is the format layer of the schema registry. It is pure: it does no I/O, and it knows
nothing of subjects, versions or the cluster. A schema can name another one only through the
references that the caller passes to `parse`, so no schema causes a file or network access.

Schemas and payloads are untrusted, so `limits` bounds the work of every call. The calls can still
take longer than an event loop should wait, so a node makes them on its worker. A `Schema` never
changes, and threads may share it.

- `schema` defines the interface that each format implements, and `errors` its exceptions.
- `parsing` chooses the format and imports its libraries on first use.
- `compatibility` decides which versions are compared, and in which direction.
- `header` reads and writes the five bytes in front of a payload.
- `json_text` reads JSON within the limits.
- Each format has a package of its own.

docs/reference/schema-formats.md states the rules for users.
"""

from streamlog.schemas.compatibility import Compatibility, incompatibilities
from streamlog.schemas.errors import InvalidPayload, InvalidSchema
from streamlog.schemas.header import join_header, split_header
from streamlog.schemas.parsing import parse
from streamlog.schemas.schema import Schema, SchemaType

__all__ = [
    "Compatibility",
    "InvalidPayload",
    "InvalidSchema",
    "Schema",
    "SchemaType",
    "incompatibilities",
    "join_header",
    "parse",
    "split_header",
]
