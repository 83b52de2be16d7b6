"""These tests start real nodes in the same way as the integration tests."""

from tests.integration.conftest import nodes_take_their_time, ports_of_its_own

__all__ = ["nodes_take_their_time", "ports_of_its_own"]
