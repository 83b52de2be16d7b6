"""The fixture `world` for folders and modules that define the fixture `world_class`."""

import pytest

from tests.support.simulated.sharing import (  # noqa: F401  # Two of them are fixtures.
    is_shared,
    new_world,
    own_cluster,
    shared_cluster,
)

RARE_HEARTBEATS = {"heartbeat_interval_ms": 250, "election_timeout_ms": 800}
"""Heartbeats are the largest cost of waiting on three nodes."""


@pytest.fixture(scope="module")
def shared_world(world_class):
    with new_world(world_class) as world:
        yield world


@pytest.fixture
def world(request, world_class):
    """Return one node. A parameter gives the test its own cluster, with that size or those options."""
    if is_shared(request) and not hasattr(request, "param"):
        yield (world := request.getfixturevalue("shared_world"))
        world.reset()
        return
    parameter = getattr(request, "param", {})
    options = {"nodes": parameter} if isinstance(parameter, int) else parameter
    if options.get("nodes", 1) > 1:
        options = RARE_HEARTBEATS | options
    with new_world(world_class, **options) as world:
        yield world
