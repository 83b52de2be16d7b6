import pytest

from tests.support.simulated.amqp_world import AmqpWorld


@pytest.fixture
def start():
    """Return a function that starts a simulated node."""
    worlds = []

    def starting(kind=AmqpWorld, **settings):
        worlds.append(kind(nodes=1, **settings))
        return worlds[-1]

    yield starting
    for each in worlds:
        each.dispose()


@pytest.fixture
def world(start):
    return start()


@pytest.fixture
def client(world):
    """Return a connection that has declared the stored queue q."""
    connection = world.amqp()
    connection.ok("queue.declare", queue="q", durable=True)
    return connection
