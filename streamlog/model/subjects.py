"""Defines the rules for subject names in the schema registry, and the registry's limits."""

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
"""The size limit of the schema registry, which all its users share.

Users who hold little may exceed it by a reserve of one quarter. Even then, the registry fits into
one Raft snapshot.
"""
ENTRY_OVERHEAD_BYTES: Final = 1 << 10
"""The fixed overhead that each entry of the schema registry counts toward `REGISTRY_BYTES_MAX`.

An entry is a version, a reference to another schema, or the settings of a subject.
"""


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
