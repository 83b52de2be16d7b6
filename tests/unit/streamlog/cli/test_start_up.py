"""A command imports only what it needs, and the shortcuts do not change what it prints."""

import os
import subprocess
import sys

import pytest
from typer.testing import CliRunner

from streamlog.cli import main
from tests.support.command_trees import command_tree, invoke_command

LIST_MODULES = "import atexit, sys; atexit.register(lambda: print(*sys.modules))\n"
RUN = "from streamlog.cli.entry import main; main()"
NEVER = {
    "uvloop",
    "pyarrow",
    "cryptography",
    "streamlog.node.node",
    "streamlog.client.queues.queue",
}
NOT_FOR_LINES = {"streamlog.tools.record_formats.csv_input", "streamlog.model.settings.setting"}
CONSUMER = "streamlog.client.consume.consumer"
PRODUCER = "streamlog.client.produce.producer"
ADMIN = "streamlog.client.operate.admin"


def output_of(program: str, line: str = "", **environment: str) -> list[str]:
    command = [sys.executable, "-c", program, *line.split()]
    done = subprocess.run(
        command,
        env=os.environ | environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    return done.stdout.split()


@pytest.mark.parametrize(
    ("line", "unwanted"),
    [
        ("--help", {"grpc", "google.protobuf", "multiprocessing"}),
        ("version", {"grpc", "google.protobuf", "asyncio", "streamlog.cli.topics"}),
        ("topic list --help", {"streamlog.client", "streamlog.tools.doctor.checks"}),
        ("produce --help", {"streamlog.client", "streamlog.cli.topics", *NOT_FOR_LINES}),
    ],
)
def test_a_command_imports_only_what_it_needs(line: str, unwanted: set[str]) -> None:
    assert not (NEVER | unwanted).intersection(output_of(LIST_MODULES + RUN, line))


@pytest.mark.parametrize(
    ("name", "unwanted"), [("Admin", {CONSUMER, PRODUCER}), ("Producer", {CONSUMER, ADMIN})]
)
def test_a_class_of_the_client_does_not_import_the_others(name: str, unwanted: set[str]) -> None:
    loaded = output_of(f"{LIST_MODULES}from streamlog.client import {name}")
    assert not (NEVER | unwanted).intersection(loaded)


@pytest.mark.parametrize(
    "line", ["--help", "--help topic", "topc", "topic", "topic lst", "-- topic list --help"]
)
def test_help_and_suggestions_are_those_of_the_whole_application(line: str) -> None:
    reduced = main.build()
    main._drop_unused_options(reduced, line.split())
    assert CliRunner().invoke(reduced, line).output == invoke_command(command_tree(), line).output


def test_completion_knows_the_options() -> None:
    words = {"COMP_WORDS": "streamlog topic list --boot", "COMP_CWORD": "3"}
    assert output_of(RUN, _STREAMLOG_COMPLETE="complete_bash", **words) == ["--bootstrap"]
