"""The interfaces through which a tool reports its progress. The command line implements them."""

from collections.abc import Callable
from typing import Protocol

Note = Callable[[str], None]
"""A function that prints a remark for the operator."""


class Meter(Protocol):
    """A meter counts the records and bytes that a tool has processed."""

    records: int
    size_bytes: int
