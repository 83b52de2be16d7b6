import pytest

from tests.support.simulated.mqtt_world import MqttWorld


@pytest.fixture
def start():
    """Return a function that starts a simulated node."""
    worlds = []

    def starting(kind=MqttWorld, **settings):
        worlds.append(kind(nodes=1, **settings))
        return worlds[-1]

    yield starting
    for each in worlds:
        each.dispose()


@pytest.fixture
def world(start):
    return start()
