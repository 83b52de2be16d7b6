"""The client and the nodes with the compiled codec, and without it."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

from streamlog.client import compiled
from streamlog.extensions import compiled_frames, compiled_sieve, compiled_wire

WHY_NOT = (
    compiled.why_not or compiled_frames.why_not or compiled_sieve.why_not or compiled_wire.why_not
)
needs_codec = pytest.mark.skipif(bool(WHY_NOT), reason=f"no codec: {WHY_NOT}")


@contextmanager
def using(codec):
    """None: the Python path."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(compiled, "codec", codec)
        if codec is None:
            patch.setattr(compiled_frames, "codec", None)
            patch.setattr(compiled_sieve, "codec", None)
            patch.setattr(compiled_wire, "codec", None)
        yield


@pytest.fixture(autouse=True, params=[pytest.param("compiled", marks=needs_codec), "python"])
def each_codec(request):
    """Where this is imported, each test runs on both paths."""
    with using(compiled.codec if request.param == "compiled" else None):
        yield
