"""Decides whether the topics that simulated nodes create have dense offsets."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from streamlog.cluster.metadata import topics
from streamlog.model.cluster_version import FIRST_VERSION


def new_topics_with(slot_bits: int) -> AbstractContextManager[object]:
    """Give these `slot_bits` to the topics that are created meanwhile, at any cluster version."""
    return patch.multiple(topics, SLOT_BITS=slot_bits, VERSION_WITH_DENSE_OFFSETS=FIRST_VERSION)
