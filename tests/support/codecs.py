"""The client with the compiled codec, and without it."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

from streamlog.client import compiled

needs_codec = pytest.mark.skipif(compiled.codec is None, reason=f"no codec: {compiled.why_not}")


@contextmanager
def using(codec):
    """None: the Python path."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(compiled, "codec", codec)
        yield


@pytest.fixture(autouse=True, params=[pytest.param("compiled", marks=needs_codec), "python"])
def each_codec(request):
    """Where this is imported, each test runs on both paths."""
    with using(compiled.codec if request.param == "compiled" else None):
        yield
