"""Records any number of latencies in bounded memory, with the layout of HdrHistogram.

Each value below 1,024 microseconds has its own bucket. Above that, 512 buckets lie between one
power of two and the next, so the error of a percentile is below 0.2 %.
"""

from __future__ import annotations

import math
from typing import Final

_EXACT_BITS: Final = 10
_BUCKETS_PER_DOUBLING: Final = 1 << (_EXACT_BITS - 1)


class LatencyHistogram:
    """A histogram of latencies, which returns their percentiles.

    Invariant: `count` is the sum of all buckets, and `max_us` is the largest value that was added.
    """

    def __init__(self) -> None:
        self.count = 0
        self.max_us = 0
        self._buckets: dict[int, int] = {}

    def add(self, latency_us: int) -> None:
        """Count one latency. A negative value counts as 0."""
        latency_us = max(latency_us, 0)
        shift = max(latency_us.bit_length() - _EXACT_BITS, 0)
        bucket = shift * _BUCKETS_PER_DOUBLING + (latency_us >> shift)
        self._buckets[bucket] = self._buckets.get(bucket, 0) + 1
        self.count += 1
        self.max_us = max(self.max_us, latency_us)

    def percentile_us(self, fraction: float) -> int:
        """Return the percentile for a fraction above 0 and up to 1, or 0 if nothing was added."""
        rank = math.ceil(fraction * self.count)
        for bucket in sorted(self._buckets):
            rank -= self._buckets[bucket]
            if rank <= 0:
                return min(_bucket_upper_bound_us(bucket), self.max_us)
        return 0


def _bucket_upper_bound_us(bucket: int) -> int:
    """Return the largest latency that falls into a bucket."""
    shift = max(bucket // _BUCKETS_PER_DOUBLING - 1, 0)
    return ((bucket - shift * _BUCKETS_PER_DOUBLING + 1) << shift) - 1
