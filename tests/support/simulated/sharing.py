"""Lets the tests of a module share a simulated cluster, which is cheaper to reset than to start.

A folder's conftest.py imports the two fixtures and the hook. A test or a module then opts in with
`pytest.mark.usefixtures("shared_cluster")`.
"""

from contextlib import contextmanager
from itertools import groupby

import pytest

from jepsen_like.sim.ports.scheduler import silence


@pytest.fixture
def shared_cluster():
    """Run the test on a cluster that its module shares, and reset that cluster afterwards."""


@pytest.fixture
def own_cluster():
    """Override `shared_cluster` for a test that disturbs its cluster or needs a new one."""


def is_shared(test):
    """Return whether a test, given as an item or a request, runs on the shared cluster."""
    fixtures = getattr(test, "fixturenames", ())
    return "shared_cluster" in fixtures and "own_cluster" not in fixtures


def pytest_collection_modifyitems(items):
    """Run the sharing tests of each module last.

    Disposing of a cluster takes several garbage collections, and each would also search a live
    shared cluster.
    """
    modules = groupby(items, key=lambda item: item.path)
    items[:] = [item for _, tests in modules for item in sorted(tests, key=is_shared)]


@contextmanager
def new_world(world_class, **options):
    with silence():
        yield (world := world_class(**options))
        world.dispose()
