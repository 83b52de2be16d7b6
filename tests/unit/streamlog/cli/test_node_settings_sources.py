"""A node's settings from options, environment and file, with their order and their refusals."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from streamlog.cli.node.settings import settings_from_options, typer_parameters_for_settings
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.setting import field_name_of
from streamlog.node.process.resolved_settings import (
    DEFAULT_ORIGIN,
    SettingOrigin,
    check_settings,
    read_settings_file,
    resolve_settings,
    unknown_variable_notes,
)
from streamlog.node.process.setting_names import setting_environment_variable, setting_flag
from tests.support.processes.forked_commands import run_forked


def run(
    *arguments: str, environment: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """`streamlog server` as an operator starts it; never with a port of its own."""
    return run_forked(["server", *arguments], {**os.environ, **(environment or {})})


def test_every_setting_is_an_option_with_a_variable() -> None:
    """The list of settings and the command line name the same things."""
    offered = {option.name for option in typer_parameters_for_settings()}
    assert offered == {field_name_of(key) for key in NODE_SETTINGS}
    assert setting_flag("election.timeout.ms") == "--election-timeout-ms"
    assert setting_environment_variable("election.timeout.ms") == "STREAMLOG_ELECTION_TIMEOUT_MS"


def test_the_address_of_a_cluster_is_no_setting_of_a_node() -> None:
    """What clients read from the environment does not change or stop a node in the same shell."""
    variables = {setting_environment_variable(key) for key in NODE_SETTINGS}
    assert "STREAMLOG_BOOTSTRAP" not in variables
    assert len(variables) == len(NODE_SETTINGS)


def test_only_what_was_given_counts() -> None:
    """Options that were not given leave room for the file and the defaults."""
    assert settings_from_options({"node_id": "3", "bootstrap": False, "rack": None}) == {
        "node.id": "3",
        "new.cluster": "false",
    }


def test_a_file(tmp_path: Path) -> None:
    """Dotted keys, tables, numbers, flags and lists become text by key."""
    path = tmp_path / "node.toml"
    path.write_text(
        'node.id = 2\nbootstrap = true\ncontrollers = ["1@127.0.0.1:1", "2@127.0.0.1:2"]\n'
        'bind = "127.0.0.1:2"\n[election.timeout]\nms = 900\n'
    )
    config = resolve_settings({}, {}, path).config
    assert config.node_id == 2
    assert config.bootstrap
    assert config.controllers == ((1, "127.0.0.1:1"), (2, "127.0.0.1:2"))
    assert config.election_timeout_ms == 900


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("node.id = ", "is not TOML"),
        pytest.param("node.id = " + "1" * 5_000, "is not TOML", id="digits"),
        pytest.param("node.id = 0x" + "1" * 5_000, "is not TOML", id="hexadecimal digits"),
        pytest.param("node.id = " + "[" * 5_000, "is not TOML", id="brackets"),
        ("node.id = 1.5", "node.id = '1.5' is not allowed: a whole number"),
        ("controllers = [1]", "controllers = \\[1\\] is not text"),
    ],
)
def test_files_that_are_refused(tmp_path: Path, content: str, message: str) -> None:
    """What can not be a setting is named with the file."""
    path = tmp_path / "node.toml"
    path.write_text(content)
    with pytest.raises(CommandFailed, match=message) as caught:
        read_settings_file(path)
    assert caught.value.exit_code == EXIT_USAGE
    assert str(path) in caught.value.message


def test_order_of_precedence(tmp_path: Path) -> None:
    """Option before environment before file before default: each is out of its range here, and
    the refusal shows whose value was taken."""
    path = tmp_path / "node.toml"
    path.write_text("journal.files = 2\nsnapshot.records = 9\n")
    base = ("--config", str(path), "--data-dir", str(tmp_path / "data"))
    variable = {"STREAMLOG_JOURNAL_FILES": "1"}
    for arguments, environment, value in (
        (base, {}, "2"),
        (base, variable, "1"),
        ((*base, "--journal-files", "0"), variable, "0"),
    ):
        done = run(*arguments, environment=environment)
        assert done.returncode == EXIT_USAGE
        assert f"journal.files = '{value}' is not allowed: 3 to 1024 (from " in done.stderr
    assert not (tmp_path / "data").exists()


def test_each_value_has_its_origin(tmp_path: Path) -> None:
    """The option, the variable and the file by name; what was not given is the default, and what
    follows from another setting too."""
    path = tmp_path / "node.toml"
    path.write_text("journal.files = 9\nsnapshot.records = 99\nopen.files = 64\n")
    environment = {"STREAMLOG_JOURNAL_FILES": "10", "STREAMLOG_SNAPSHOT_RECORDS": "98"}
    resolved = resolve_settings({"journal.files": "11", "bind": "127.0.0.1:7"}, environment, path)
    found = {key: (each.value, each.origin) for key, each in resolved.settings.items()}
    assert list(found) == list(NODE_SETTINGS)
    assert found["journal.files"] == ("11", SettingOrigin("flag", "--journal-files"))
    assert found["snapshot.records"] == (
        "98",
        SettingOrigin("environment", "STREAMLOG_SNAPSHOT_RECORDS"),
    )
    assert found["open.files"] == ("64", SettingOrigin("file", str(path)))
    assert found["advertised"] == ("127.0.0.1:7", DEFAULT_ORIGIN)
    assert resolved.config.journal_files == 11
    assert [str(found[key][1]) for key in ("journal.files", "rack")] == [
        "flag --journal-files",
        "default",
    ]
    changed = [key for key, each in resolved.settings.items() if each.differs_from_default]
    assert changed == ["bind", "journal.files", "snapshot.records", "open.files"]


def test_settings_can_be_read_again(tmp_path: Path) -> None:
    """The file as it is by then; an empty variable counts as absent."""
    path = tmp_path / "node.toml"
    path.write_text("journal.files = 9\n")
    empty = {"STREAMLOG_JOURNAL_FILES": ""}
    assert resolve_settings({}, empty, path).config.journal_files == 9
    path.write_text("journal.files = 10\n")
    assert resolve_settings({}, empty, path).config.journal_files == 10
    path.write_text("journal.files = 8\n")
    assert not resolve_settings({}, empty, path).settings["journal.files"].differs_from_default


def test_units_are_taken_from_every_place(tmp_path: Path) -> None:
    """A file, the environment and an option; programs are told numbers all the same."""
    path = tmp_path / "node.toml"
    path.write_text('scrub.interval.ms = "7d"\njournal.file.bytes = "32MiB"\n')
    environment = {"STREAMLOG_ELECTION_TIMEOUT_MS": "1s"}
    resolved = resolve_settings({"move.bytes.per.second": "unlimited"}, environment, path)
    config = resolved.config
    assert (config.scrub_interval_ms, config.journal_file_bytes) == (604_800_000, 32 << 20)
    assert (config.election_timeout_ms, config.move_bytes_per_second) == (1_000, 0)
    assert resolved.settings["scrub.interval.ms"].value == "604800000"


def test_a_new_cluster_has_two_names(tmp_path: Path) -> None:
    """The one it had first is taken in every place, too; and a variable that means something else
    is not taken for it, but told."""
    assert NodeConfig.from_text({"bootstrap": "true"}).bootstrap
    assert NodeConfig.from_text({"new.cluster": "true"}).bootstrap
    path = tmp_path / "node.toml"
    for key in ("bootstrap", "new.cluster"):
        path.write_text(f"{key} = true\n")
        assert resolve_settings({}, {}, path).settings["new.cluster"].value == "true"
        assert not resolve_settings(
            {}, {"STREAMLOG_SERVER_BOOTSTRAP": "false"}, path
        ).config.bootstrap
    assert resolve_settings({}, {"STREAMLOG_NEW_CLUSTER": "true"}, None).config.bootstrap
    (row,) = json.loads(config("show", "--bootstrap", "--changed", "-o", "json").stdout)
    assert (row["setting"], row["value"]) == ("new.cluster", "true")
    mistaken = {"STREAMLOG_BOOTSTRAP": "true"}
    assert not resolve_settings({}, mistaken, None).config.bootstrap
    assert "formed with STREAMLOG_NEW_CLUSTER" in unknown_variable_notes(mistaken)[0]
    assert unknown_variable_notes({"STREAMLOG_SERVER_BOOTSTRAP": "true"}) == []


def test_every_problem_is_found(tmp_path: Path) -> None:
    """Not only the first one, each with where it was written."""
    path = tmp_path / "node.toml"
    path.write_text("journal.files = 1\nelection.timeout = 5\nopen.files = 'x'\n")
    found = check_settings({"bind": "nowhere"}, {}, path).problems
    assert len(found) == 4
    assert f"journal.files = '1' is not allowed: 3 to 1024 (from file {path})" in found
    assert any("did you mean election.timeout.ms" in problem for problem in found)
    assert any(problem.endswith("(from flag --bind)") for problem in found)
    path.write_text("election.timeout.ms = 100\n")
    (crossed,) = check_settings({}, {}, path).problems
    assert "at least 3 times heartbeat.interval.ms" in crossed
    assert check_settings({"heartbeat.interval.ms": "10"}, {}, path).problems == []


def test_variables_that_are_no_settings() -> None:
    """A misspelt one is told with those like it; those of other commands are known."""
    environment = {
        "STREAMLOG_ELECTION_TIMEOUT": "1",
        "STREAMLOG_BOOTSTRAP": "h:1",
        "STREAMLOG_PROFILE": "p",
        "STREAMLOG_DATA_DIR": "d",
        "STREAMLOG_RACK": "r",
        "PATH": "/bin",
    }
    (note,) = unknown_variable_notes(environment)
    assert note.startswith("STREAMLOG_ELECTION_TIMEOUT is not a setting; did you mean ")
    assert "STREAMLOG_ELECTION_TIMEOUT_MS" in note


VARIABLE = "STREAMLOG_RETENTION_CHECK_MS"


def config(
    *arguments: str, environment: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    clean = {k: v for k, v in os.environ.items() if not k.startswith("STREAMLOG_")}
    return run_forked(["config", *arguments], clean | (environment or {}))


@pytest.mark.long
def test_config_show(tmp_path: Path) -> None:
    """Takes the options of the server, and starts nothing."""
    path = tmp_path / "node.toml"
    path.write_text("journal.files = 9\n")
    line = ("--config", str(path), "--rack", "r1", "--data-dir", str(tmp_path / "d"))
    done = config("show", *line, environment={VARIABLE: "7000"})
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[0].split() == ["setting", "value", "change", "from"]
    assert len(done.stdout.splitlines()) == len(NODE_SETTINGS) + 1
    changed = config("show", *line, "--changed", environment={VARIABLE: "7000"})
    assert [row.split() for row in changed.stdout.splitlines()[1:]] == [
        ["rack", "r1", "restart", "flag", "--rack"],
        ["journal.files", "9", "restart", "file", str(path)],
        ["retention.check.ms", "7s", "live", "environment", VARIABLE],
    ]
    assert not (tmp_path / "d").exists()
    assert config("show", "--changed").stdout == "every setting is at its default\n"
    rows = json.loads(config("show", "--new-cluster", "--changed", "-o", "json").stdout)
    assert rows == [
        {
            "setting": "new.cluster",
            "value": "true",
            "default": "false",
            "live": False,
            "origin": {"kind": "flag", "name": "--new-cluster"},
        }
    ]
    misspelt = config("show", "--changed", environment={"STREAMLOG_RAK": "x"})
    assert misspelt.stderr == "note: STREAMLOG_RAK is not a setting; did you mean STREAMLOG_RACK?\n"
    wrong = config("show", "--journal-files", "1")
    assert wrong.returncode == EXIT_USAGE
    assert wrong.stderr.count("\n") == 1


def test_config_check(tmp_path: Path) -> None:
    """All that is wrong, a line each, and exit code 1; an unreadable file is 2."""
    path = tmp_path / "node.toml"
    path.write_text("journal.files = 9\nrack = 'r'\n")
    good = config("check", str(path))
    assert (good.returncode, good.stdout) == (0, f"{path}: 2 settings, nothing wrong\n")
    path.write_text("journal.files = 1\nopen.files = 1\n")
    bad = config("check", str(path))
    assert bad.returncode == 1
    assert len(bad.stdout.splitlines()) == 2
    assert bad.stderr == f"error: {path}: 2 problems\n"
    as_json = config("check", str(path), "-o", "json")
    assert len(json.loads(as_json.stdout)["problems"]) == 2
    absent = config("check", str(tmp_path / "absent"))
    assert absent.returncode == EXIT_USAGE
    assert "No such file" in absent.stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--node-id", "0"), "node.id = '0' is not allowed: 1 to 2147483647"),
        (("--node-id", "one"), "node.id = 'one' is not allowed: a whole number"),
        (("--bind", "nowhere"), "bind = 'nowhere' is not allowed: host:port"),
        (("--bootstrap", "10.0.0.1:9092"), "to join a cluster, use --controllers 1@HOST:PORT"),
        (("--bind", "0.0.0.0:9092"), "without that, set insecure"),
        (("--log-level", "loud"), "--log-level = 'loud' is not allowed: one of debug"),
        (("--config", "/nowhere.toml"), "cannot read the configuration /nowhere.toml"),
        (("--no-such-option", "1"), "No such option"),
    ],
)
def test_wrong_input_is_one_clear_line(
    tmp_path: Path, arguments: tuple[str, ...], message: str
) -> None:
    """It names the value and what is allowed, without a traceback; the exit code is 2, and no
    data directory is made."""
    done = run("--data-dir", str(tmp_path / "data"), *arguments)
    assert done.returncode == EXIT_USAGE, done.stderr
    assert message in done.stderr
    assert "Traceback" not in done.stderr
    assert not (tmp_path / "data").exists()


def test_an_unknown_key_of_a_file_is_refused_with_its_neighbours(tmp_path: Path) -> None:
    """A misspelt key does not pass in silence."""
    path = tmp_path / "node.toml"
    path.write_text("election.timeout = 900\n")
    done = run("--config", str(path))
    assert done.returncode == EXIT_USAGE
    assert "'election.timeout' is not a setting of a node" in done.stderr
    assert "election.timeout.ms" in done.stderr


@pytest.mark.long
def test_too_few_descriptors(tmp_path: Path) -> None:
    """A hard limit below what the settings need is refused with both numbers."""
    command = f"ulimit -n 300; exec {sys.executable} -m streamlog.cli.main server"
    done = subprocess.run(
        ["/bin/sh", "-c", f"{command} --data-dir {tmp_path / 'data'}"],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == EXIT_USAGE
    assert "768 open files are needed and 300 are allowed" in done.stderr
    assert "lower open.files by 468" in done.stderr


@pytest.mark.long
def test_the_help_is_quick_to_load() -> None:
    """Neither gRPC nor the node is imported to show the help or to refuse a setting."""
    done = subprocess.run(
        [
            sys.executable,
            "-c",
            """if True:
            import sys
            import typer
            typers = {*sys.modules}  # old versions load rich
            from streamlog.cli.main import build
            build()
            heavy = {"grpc", "uvloop", "rich", "streamlog.node.node"}
            print(sorted(heavy & (sys.modules.keys() - typers)))
            """,
        ],
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout == "[]\n"
