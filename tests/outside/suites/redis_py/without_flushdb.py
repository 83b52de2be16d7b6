"""A pytest plugin that cleans up after redis-py's tests with DEL, because FLUSHDB is not served."""

import pytest
from redis.commands.core import ListCommands, ManagementCommands, StreamCommands

KEYS = set()
"""The keys that the running test may have created."""


def recording_its_key(command):
    def recorded(client, name, *arguments, **options):
        KEYS.add(name)
        return command(client, name, *arguments, **options)

    return recorded


def delete_keys(client, **_):
    keys = list(KEYS)
    KEYS.clear()
    return client.delete(*keys) if keys else client.ping()


def pytest_configure():
    patch = pytest.MonkeyPatch()
    patch.setattr(ManagementCommands, "flushdb", delete_keys)
    for kind, names in (ListCommands, "lpush rpush"), (StreamCommands, "xadd xgroup_create"):
        for name in names.split():
            patch.setattr(kind, name, recording_its_key(getattr(kind, name)))
