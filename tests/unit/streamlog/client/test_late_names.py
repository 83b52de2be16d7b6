"""Names of the client that are loaded when they are first used."""

from __future__ import annotations

import ast
import inspect
import subprocess
import sys
from importlib import import_module

import pytest

import streamlog.client

SEEN = """
import sys, streamlog.client as client
assert "streamlog.client.operate.admin" not in sys.modules
assert "streamlog.client.groups.consumer_group" not in sys.modules
assert set(client.__all__) <= set(dir(client))
from streamlog.client import Admin, Client, Worker
assert client.Admin is Admin
"""
FIRST_USES = """
import asyncio, google.protobuf.descriptor_pool, os, sys
import streamlog.client as client
for name in sys.argv[1:]:
    if os.fork() == 0:
        client.compiled.codec, getattr(client, name)
        from streamlog.client import *
        os._exit(0)
    assert os.wait()[1] == 0, name
"""
"""The program tries each name in a fork, so that the imports before the first use are done once."""


def test_administration_and_groups_are_loaded_when_they_are_first_used() -> None:
    """A producer does without them, and every node, too; who looks sees them all the same."""
    subprocess.run([sys.executable, "-c", SEEN], check=True, timeout=120)


def test_a_name_that_is_not_there() -> None:
    """An AttributeError, as of any module."""
    with pytest.raises(AttributeError, match=r"'streamlog.client' has no attribute 'Produce'"):
        _ = streamlog.client.Produce  # type: ignore[attr-defined]


def test_any_name_can_be_the_first_that_is_used() -> None:
    names = ["ClientError", "Admin", "Producer", "Consumer", "Client"]
    subprocess.run([sys.executable, "-c", FIRST_USES, *names], check=True, timeout=120)


def test_each_name_is_the_class_that_type_checkers_see() -> None:
    tree = ast.parse(inspect.getsource(streamlog.client))
    declared = {
        each.name: getattr(import_module(node.module), each.name)
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom) and node.module
        for each in node.names
    }
    for name in streamlog.client.__all__:
        assert getattr(streamlog.client, name) is declared[name], name
