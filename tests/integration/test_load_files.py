"""Files are loaded into a real node and queried: the tutorial, and what it does not show."""

import json
import re
from pathlib import Path

import pytest

from streamlog.client.sync import Client
from tests.integration.test_readme_tour import looks_like, steps
from tests.support.processes.cli_shell import Shell

PAGE = Path(__file__).parents[2] / "docs" / "tutorials" / "load-a-file.md"


@pytest.fixture
def shell(bootstrap, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Shell(bootstrap, tmp_path)


def test_every_command_of_the_tutorial(shell, bootstrap):
    """The node of this module stands in for `streamlog dev`, which `test_readme_tour` runs."""
    with Client(bootstrap) as client:
        for each in client.admin().list_topics():
            client.admin().delete_topic(each.name)
    commands = [step[1:] for step in steps(PAGE.read_text()) if step[0] == "console"]
    assert len(commands) > 8
    for name, text in re.findall(r"as `(\S+)`:\n\n```\w+\n(.*?)```", PAGE.read_text(), re.DOTALL):
        Path(name).write_text(text)
    for command, expected in commands:
        code, output, _ = shell.sh(f"{{ {command}\n}} 2>&1")
        assert looks_like(output, expected), f"{command}\n{output}"
        assert code == ("error:" in expected)


def test_an_array_is_resumed_at_an_object(shell, bootstrap, topic):
    text = '[{"sensor": "s1", "value": 1},\n {oops}, {"sensor": "s3", "value": 3}]'
    failed = shell.run("produce", topic, "-f", "json", stdin=text)
    assert failed.returncode == 1
    assert "error: object 2 (line 2) is not a valid record" in failed.stderr
    assert failed.stderr.endswith("1 record is stored; resume with --from-object 2\n")
    by_line = shell.run("produce", topic, "-f", "json", "--from-line", "2", stdin=text)
    assert (by_line.returncode, "give --from-object" in by_line.stderr) == (2, True)
    shell.ok("produce", topic, "-f", "json", "--from-object", "3", stdin=text)
    printed = shell.ok("consume", topic, "--from", "start", "--exit", "-f", "json")
    values = [json.loads(json.loads(line)["value"]) for line in printed.splitlines()]
    assert values == [{"sensor": "s1", "value": 1}, {"sensor": "s3", "value": 3}]


@pytest.mark.quick
def test_the_catalog_has_every_topic(shell, bootstrap):
    """A topic that is not JSON is listed too, and a query that scans it still fails."""
    with Client(bootstrap) as client:
        for name, value in {"eu.sales-1": b'{"cents": 5}', "logs": b"text"}.items():
            client.admin().create_topic(name)
            client.producer().send(name, value)

    def rows(sql):
        return [json.loads(line) for line in shell.ok("query", sql, "-o", "json").splitlines()]

    columns = {row["name"]: row["column_names"] for row in rows("SHOW ALL TABLES;")}
    assert "cents" in columns["eu.sales-1"]
    assert "value" in columns["logs"]
    *listed, total = rows(
        'select table_name from information_schema.tables; select sum(cents) n from "eu.sales-1"'
    )
    assert ({row["table_name"] for row in listed}, total) == (set(columns), {"n": 5})
    failed = shell.run("query", "describe; select * from logs")
    assert (failed.returncode, "logs" in failed.stdout) == (1, True)
    assert "--keep-invalid" in failed.stderr
