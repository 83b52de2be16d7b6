"""A pytest plugin that selects among redis-py's tests, and cleans up after them without FLUSHDB.

It cannot import this project's `tests`, because redis-py has a package of the same name.
"""

import re

import pytest
from redis.commands.core import ListCommands, ManagementCommands, StreamCommands

KEYS = set()
"""The keys that the running test may have created."""


def pytest_addoption(parser):
    parser.addoption("--wanted", help="Run the tests whose ids match this regular expression.")
    parser.addoption("--unwanted", help="Leave out the tests whose ids match this one.")


def pytest_collection_modifyitems(config, items):
    wanted, unwanted = map(re.compile, (config.option.wanted, config.option.unwanted))
    items[:] = [
        each for each in items if wanted.search(each.nodeid) and not unwanted.search(each.nodeid)
    ]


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
