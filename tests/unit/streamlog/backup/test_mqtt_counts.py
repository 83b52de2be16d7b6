"""`backup create`, `backup list` and `backup describe` count MQTT's sessions and retained messages."""

import json
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from streamlog.cli.backup import commands
from streamlog.cli.backup.create import _print_backup_result
from streamlog.cli.output import OutputFormat
from tests.support.simulated.devices import Device
from tests.unit.streamlog.backup import test_saved_messaging

make_world = test_saved_messaging.make_world
COUNTS_TEXT = "2 MQTT sessions and 1 retained message"


@pytest.fixture
def printed(world, monkeypatch, capsys):
    """Connect two devices, and return a function that runs a command and returns its output."""
    Device(world, "worker").subscribe(group="g")  # A shared subscription adds a guest session.
    Device(world, "lamp").publish(b"on", key="state", retain=1)
    monkeypatch.setattr(commands, "open_backup_repository", lambda _: nullcontext(world.repository))
    monkeypatch.setattr(commands, "asyncio", SimpleNamespace(run=world.complete))

    def run(command, *arguments):
        command(*arguments)
        return "".join(capsys.readouterr())

    return run


def listed_counts(printed):
    rows = json.loads(printed(commands.list_backups, "memory", OutputFormat.JSON))
    return [(row["mqtt_sessions"], row["retained_messages"]) for row in rows]


def test_all_commands_give_the_same_counts(world, printed):
    for _ in range(2):  # The second backup reuses the state of the first.
        assert COUNTS_TEXT in printed(_print_backup_result, OutputFormat.TABLE, world.save())
    assert listed_counts(printed) == [(2, 1), (2, 1)]
    assert printed(commands.list_backups, "memory").split()[-2:] == ["2", "1"]
    assert COUNTS_TEXT in printed(commands.describe_backup, "memory")


def test_a_backup_of_an_earlier_release_has_no_counts_but_its_successor_has(world, printed):
    manifest = world.save().manifest
    for state in manifest.states.values():
        state.ClearField("mqtt_counts")
    world.store.content.pop(*world.store.names("backups"))
    world.complete(world.repository.commit_manifest(manifest))
    assert COUNTS_TEXT in printed(commands.describe_backup, "memory")
    world.save()
    assert listed_counts(printed) == [(None, None), (2, 1)]
