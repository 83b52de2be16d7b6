"""Defines the names of subjects and the limits of the schema registry."""

from __future__ import annotations

from typing import Final

from streamlog.model.errors import Reason, StreamlogError

ALL_SUBJECTS: Final = "*"
"""The name under which the default settings of all subjects are kept."""
SUBJECT_CHARACTERS_MAX: Final = 255
"""The longest name of a subject. It fits the longest name of a topic, followed by "-value"."""
ID_AND_VERSION_MAX: Final = 2**31 - 1
"""The highest schema id and version number. Serializers read an id as a signed 32-bit number."""
SCHEMA_BYTES_MAX: Final = 1 << 20
VERSIONS_MAX: Final = 1_000
"""The most versions of one subject, including the soft-deleted ones."""
REFERENCES_MAX: Final = 100
"""The most schemas that one schema refers to, directly or through other schemas."""
REFERENCE_NAME_CHARACTERS_MAX: Final = 1_000
REFERENCED_BYTES_MAX: Final = 4 << 20
"""The largest total size of the schemas that one schema refers to."""
REGISTRY_BYTES_MAX: Final = 48 << 20
"""The size limit of the registry, which its users share. With its reserve, it fits into one snapshot."""
ENTRY_OVERHEAD_BYTES: Final = 1 << 10
"""The bytes that each version, reference and subject's settings count toward `REGISTRY_BYTES_MAX`."""


def check_subject_name(name: str) -> None:
    """Raise StreamlogError(INVALID_SUBJECT_NAME) unless a subject may have this name."""
    if not (0 < len(name) <= SUBJECT_CHARACTERS_MAX and name.isprintable()):
        explanation = f"a name has 1 to {SUBJECT_CHARACTERS_MAX} printable characters"
    elif name == ALL_SUBJECTS:
        explanation = "this name stands for all subjects"
    elif name.startswith((":.", ":*:")):
        explanation = "names of this form select a context, and contexts are not supported"
    else:
        return
    truncated_name = name[:SUBJECT_CHARACTERS_MAX]
    raise StreamlogError(
        Reason.INVALID_SUBJECT_NAME,
        f"{truncated_name!r} is not a valid subject: {explanation}",
        {"subject": truncated_name},
    )
