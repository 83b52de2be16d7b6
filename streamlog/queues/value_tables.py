"""Indexes record filter conditions, so that those that a record meets are found without trying each.

Each table holds conditions of one kind, such as equality or prefix. `filter_index` keeps such
tables for each header and for each word of the key. The time of a look-up depends on the conditions
that it finds, and not on the others. A condition may be found twice.
"""

from __future__ import annotations

import struct
from abc import ABC, abstractmethod
from bisect import bisect_left, bisect_right, insort
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain, filterfalse
from operator import itemgetter
from typing import Final, Generic, TypeVar

from streamlog.model.record_filter import NumberBounds, parse_number

Operand = TypeVar("Operand")
Target = TypeVar("Target")

_GET_LOWER_BOUND: Final = itemgetter(0)
_GET_UPPER_BOUND: Final = itemgetter(1)
_RANK_OF_ZERO: Final = 1 << 63


class ConditionTable(ABC, Generic[Operand, Target]):
    """An index of filter conditions of one kind, such as equality, which finds those that values meet.

    Each condition is given by its operand, and maps to a target. Subclasses define the kind.
    """

    __slots__ = ("targets",)

    def __init__(self) -> None:
        self.targets: dict[Operand, Target] = {}

    def add(self, operand: Operand, target: Target) -> None:
        """Add a condition that is not in the table."""
        self.targets[operand] = target

    def remove(self, operand: Operand) -> None:
        """Remove a condition that is in the table."""
        del self.targets[operand]

    @abstractmethod
    def find(self, values: Sequence[bytes]) -> Iterable[Operand]:
        """Return the operands of the conditions that hold for these values."""


class EqualTable(ConditionTable[bytes, Target]):
    """An index of the filter conditions that hold if one of a record's values equals the operand."""

    __slots__ = ()

    def find(self, values: Sequence[bytes]) -> Iterable[bytes]:
        return filter(self.targets.__contains__, values)


class PrefixTable(ConditionTable[bytes, Target]):
    """Conditions that hold if a value starts with the operand. Only the lengths in use are looked up."""

    __slots__ = ("_lengths",)

    def __init__(self) -> None:
        super().__init__()
        self._lengths: Counter[int] = Counter()

    def add(self, operand: bytes, target: Target) -> None:
        super().add(operand, target)
        self._lengths[len(operand)] += 1

    def remove(self, operand: bytes) -> None:
        super().remove(operand)
        decrement_count(self._lengths, len(operand))

    def find(self, values: Sequence[bytes]) -> Iterable[bytes]:
        prefixes = (
            value[:length] for value in values for length in self._lengths if length <= len(value)
        )
        return filter(self.targets.__contains__, prefixes)


class NotEqualTable(EqualTable[Target]):
    """An index of the `!=` conditions on one field. It finds those that a record's values all pass."""

    __slots__ = ()

    def find(self, values: Sequence[bytes]) -> Iterable[bytes]:
        return filterfalse(set(values).__contains__, self.targets)


class NotPrefixTable(PrefixTable[Target]):
    """Conditions that hold if no value starts with the operand."""

    __slots__ = ()

    def find(self, values: Sequence[bytes]) -> Iterable[bytes]:
        return filterfalse(set(super().find(values)).__contains__, self.targets)


class _SortedRanges:
    """Numeric ranges in two sorted lists, one by the lower bound and one by the upper bound."""

    __slots__ = ("by_lower_bound", "by_upper_bound")

    def __init__(self) -> None:
        self.by_lower_bound: list[NumberBounds] = []
        self.by_upper_bound: list[NumberBounds] = []

    def add(self, bounds: NumberBounds) -> None:
        insort(self.by_lower_bound, bounds)
        insort(self.by_upper_bound, bounds, key=_swap_bounds)

    def remove(self, bounds: NumberBounds) -> None:
        del self.by_lower_bound[bisect_left(self.by_lower_bound, bounds)]
        del self.by_upper_bound[
            bisect_left(self.by_upper_bound, _swap_bounds(bounds), key=_swap_bounds)
        ]


class WithinRangeTable(ConditionTable[NumberBounds, Target]):
    """Conditions that hold if one of the values is a number in the operand's range.

    This is an interval tree that needs no balancing. Numbers are ranked as 64-bit integers, and a
    range belongs to the smallest aligned block of ranks that contains it. It therefore spans the
    middle of that block, and only one of its ends can exclude a number in the block. A look-up
    visits at most one block of each of the 65 sizes.
    """

    __slots__ = ("_blocks",)

    def __init__(self) -> None:
        super().__init__()
        self._blocks: dict[int, dict[int, _SortedRanges]] = {}
        """The numeric ranges, grouped by the smallest aligned block of 64-bit ranks that contains each.

        A rank is a number's sortable integer form. The outer key is the count of low bits that vary within
        the block, and the inner key is the high bits that its ranks share.
        """

    def add(self, operand: NumberBounds, target: Target) -> None:
        super().add(operand, target)
        varying_bit_count, block_prefix = _enclosing_rank_block(operand)
        self._blocks.setdefault(varying_bit_count, {}).setdefault(
            block_prefix, _SortedRanges()
        ).add(operand)

    def remove(self, operand: NumberBounds) -> None:
        super().remove(operand)
        varying_bit_count, block_prefix = _enclosing_rank_block(operand)
        (ranges := self._blocks[varying_bit_count][block_prefix]).remove(operand)
        if not ranges.by_lower_bound:
            del self._blocks[varying_bit_count][block_prefix]
        if not self._blocks[varying_bit_count]:
            del self._blocks[varying_bit_count]

    def find(self, values: Sequence[bytes]) -> Iterable[NumberBounds]:
        return chain.from_iterable(
            matching_ranges
            for number in _numbers(values)
            for matching_ranges in self._ranges_containing(number)
        )

    def _ranges_containing(self, number: float) -> Iterable[list[NumberBounds]]:
        rank = _sortable_rank(number)
        for varying_bit_count, blocks in self._blocks.items():
            if (ranges := blocks.get(rank >> varying_bit_count)) is None:
                continue
            if (
                varying_bit_count and rank >> (varying_bit_count - 1) & 1
            ):  # The number is in the upper half of the block.
                yield ranges.by_upper_bound[
                    bisect_left(ranges.by_upper_bound, number, key=_GET_UPPER_BOUND) :
                ]
            else:
                yield ranges.by_lower_bound[
                    : bisect_right(ranges.by_lower_bound, number, key=_GET_LOWER_BOUND)
                ]


class OutsideRangeTable(ConditionTable[NumberBounds, Target]):
    """Conditions that hold if no value is a number in the range. Only the first number is considered."""

    __slots__ = ("_ranges",)

    def __init__(self) -> None:
        super().__init__()
        self._ranges = _SortedRanges()

    def add(self, operand: NumberBounds, target: Target) -> None:
        super().add(operand, target)
        self._ranges.add(operand)

    def remove(self, operand: NumberBounds) -> None:
        super().remove(operand)
        self._ranges.remove(operand)

    def find(self, values: Sequence[bytes]) -> Iterable[NumberBounds]:
        for number in _numbers(values):
            by_lower_bound = self._ranges.by_lower_bound
            by_upper_bound = self._ranges.by_upper_bound
            ranges_below = by_upper_bound[
                : bisect_left(by_upper_bound, number, key=_GET_UPPER_BOUND)
            ]
            return (
                ranges_below
                + by_lower_bound[bisect_right(by_lower_bound, number, key=_GET_LOWER_BOUND) :]
            )
        return self.targets


def decrement_count(counts: Counter[Operand], key: Operand) -> None:
    """Subtract one, and remove the key when its count reaches zero."""
    counts[key] -= 1
    if not counts[key]:
        del counts[key]


def _numbers(values: Sequence[bytes]) -> Iterable[float]:
    return (number for number in map(parse_number, values) if number is not None)


def _swap_bounds(bounds: NumberBounds) -> NumberBounds:
    return bounds[1], bounds[0]


def _sortable_rank(number: float) -> int:
    """Return a 64-bit integer that sorts as the number does. Both zeros have the same one."""
    magnitude = int.from_bytes(struct.pack(">d", abs(number)))
    return _RANK_OF_ZERO - magnitude if number < 0 else _RANK_OF_ZERO + magnitude


def _enclosing_rank_block(bounds: NumberBounds) -> tuple[int, int]:
    """Return the smallest aligned block of 64-bit ranks that contains a numeric range.

    A rank is the result of `_sortable_rank`. The block is given as the number of low bits that vary
    within it, and the high bits that all its ranks share.
    """
    lowest_rank, highest_rank = map(_sortable_rank, bounds)
    varying_bit_count = (lowest_rank ^ highest_rank).bit_length()
    return varying_bit_count, lowest_rank >> varying_bit_count
