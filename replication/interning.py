"""Lets thousands of Raft groups or topics share one copy of a value that they have in common."""

from __future__ import annotations

from collections.abc import Hashable
from functools import lru_cache
from typing import Final, TypeVar, cast

VALUES_MAX: Final = 4_096

ValueT = TypeVar("ValueT", bound=Hashable)


def interned(value: ValueT) -> ValueT:
    """Return a cached object that equals the immutable `value`, so that equal values share memory.

    If the cache has no such object, `value` itself is cached and returned.
    """
    return cast(ValueT, _canonical_instance(value))


@lru_cache(VALUES_MAX, typed=True)
def _canonical_instance(value: Hashable) -> Hashable:
    return value
