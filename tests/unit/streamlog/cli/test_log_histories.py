"""`streamlog log verify` and `streamlog log dump` on data directories with cleaned records."""

import json
import shutil

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.log_inspection.finding import (
    FETCH_FROM_REPLICAS_ADVICE,
    ONLY_REPLICA_HISTORY_DAMAGE_ADVICE,
)
from tests.support.command_trees import command_tree, invoke_command
from tests.support.simulated.compacted_world import CompactedWorld
from tests.support.simulated.data_directories import export

START = 7


class Stopped:
    """The data directory of a leader just after a checkpoint, and the records that it served until then."""

    def __init__(self, root, config=(), *, nodes=1, slot_bits=12):
        with silence():
            world = CompactedWorld(
                {"compression.type": "none", **dict(config)}, nodes=nodes, slot_bits=slot_bits
            )
            if nodes > 1:
                world.stop(world.follower())  # The leader keeps its cleaned entries for this one.
            for batch in range(30):
                world.put(*((b"k%d" % ((5 * batch + n) % 140), b"v" * 400) for n in range(5)))
            world.put((b"k20", None))
            world.run(5)
            world.configure(min_compaction_lag_ms="1h", max_compaction_lag_ms="1h")
            world.put((b"k21", b"newer"), (b"k22", b"newer"))
            self.before_trim = world.records()
            world.trim(self.before_trim[START][0])
            world.run(2)
            self.records, node = world.records(), world.node(world.leader())
            self.group = f"groups/{world.replica(world.leader()).creation.group_id:016x}"
            world.at(world.leader(), world.parts(world.leader()).store.checkpoint_now())
            self.root = export(node.disk, root)
            world.dispose()


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    return Stopped(tmp_path_factory.mktemp("alone"))


@pytest.fixture(scope="module")
def waiting(tmp_path_factory):
    """Its Raft log still has every record that its history has."""
    return Stopped(tmp_path_factory.mktemp("waiting"), nodes=3)


@pytest.fixture
def copy(tmp_path):
    def make(stopped):
        root = shutil.copytree(stopped.root, tmp_path / "node")
        return root, root / stopped.group / "00000001.history"

    return make


def run(*words):
    """Return the output and the error of a command."""
    done = invoke_command(command_tree("log"), ["log", *map(str, words)])
    if done.exception is not None and not isinstance(done.exception, CommandFailed):
        raise done.exception
    return done.stdout, str(done.exception or "")


def verified(path):
    """Return the findings that are not "ok", except for those that only say that the node ran."""
    output, error = run("verify", path, "-o", "json")
    rows = [row for row in json.loads(output)["files"] if row["verdict"] != "ok"]
    rows = [row for row in rows if "groups/" in row["file"] or row["verdict"] == "damaged"]
    assert bool(error) == any(row["verdict"] == "damaged" for row in rows)
    return rows


def dumped(path, *options):
    output, error = run("dump", path, "--records", "-o", "json", *options)
    assert error == ""
    return [
        (each["offset"], each["key"].encode(), each["value"] and each["value"].encode())
        for line in map(json.loads, output.splitlines())
        for each in line.get("values", ())
    ]


def flip(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0x10
    path.write_bytes(data)


def second_file(history):
    return sorted(history.rglob("*.segment"), key=lambda path: path.name)[1]


def test_every_file_of_an_intact_history_is_ok(alone, waiting):
    for stopped in (alone, waiting):
        assert verified(stopped.root) == verified(stopped.root / stopped.group) == []
        output, _ = run("verify", stopped.root)
        files = [path for path in stopped.root.glob("groups/*/*.history/**/*") if path.is_file()]
        assert len(files) > 6
        assert [path for path in files if str(path) not in output] == []


@pytest.mark.parametrize(
    ("damage", "what"),
    [
        (flip, "byte "),
        (lambda path: shutil.rmtree(path.parent), "is missing"),
        (lambda path: path.write_bytes(path.read_bytes() + b"x"), "but the manifest says"),
        (lambda path: path.write_bytes(path.read_bytes()[:-1]), "but the manifest says"),
    ],
    ids=["flipped", "gone", "longer", "shorter"],
)
def test_a_file_that_differs_from_the_manifest_is_damaged(alone, copy, damage, what):
    root, history = copy(alone)
    damage(path := second_file(history))
    (row,) = (each for each in verified(root) if each["verdict"] == "damaged")
    assert (row["file"], row["next"]) == (str(path), ONLY_REPLICA_HISTORY_DAMAGE_ADVICE)
    assert what in row["what"]
    assert f"the file is for the offsets from {int(path.stem)} up to " in row["what"]
    assert str(path) in [each["file"] for each in verified(history)]
    assert str(path) in run("dump", root)[1]


def test_with_other_replicas_the_node_fetches_a_damaged_history(waiting, copy):
    root, history = copy(waiting)
    flip(second_file(history))
    assert [row["next"] for row in verified(root)] == [FETCH_FROM_REPLICAS_ADVICE]


@pytest.mark.parametrize(
    "damage",
    [
        lambda history: flip(history / "manifest"),
        lambda history: (history / "manifest").unlink(),
        shutil.rmtree,
    ],
    ids=["flipped", "gone", "all gone"],
)
def test_a_gap_between_history_and_log_is_damage(alone, copy, damage):
    root, history = copy(alone)
    damage(history)
    gap = f"offsets {alone.records[0][0]} to 150 are in neither the history nor the log"
    (row,) = verified(root)
    assert (row["file"], row["verdict"]) == (str(history / "manifest"), "damaged")
    assert row["what"].endswith(gap)
    assert gap in run("dump", root)[1]
    if history.exists():
        assert sorted(dumped(root / alone.group, "--all")) == alone.before_trim


def test_a_manifest_is_not_needed_while_the_log_has_every_record(waiting, copy):
    root, history = copy(waiting)
    flip(history / "manifest")
    assert {row["verdict"] for row in verified(root)} == {
        "rebuilt at next start",
        "normal after a crash",
    }
    assert [record[0] for record in dumped(root / waiting.group)] == list(
        range(waiting.records[0][0], 153)
    )


def test_leftovers_are_harmless_and_are_not_dumped(alone, copy):
    root, history = copy(alone)
    shutil.copytree(history, history.with_stem("00000002"))
    shutil.copytree(history.with_suffix(""), history.with_name("00000002"))
    leftover = shutil.copytree(second_file(history).parent, history / "0000009999")
    flip(next(leftover.glob("*.segment")))
    assert [row["verdict"] for row in verified(root)] == ["normal after a crash"] * 3
    assert [row["file"] for row in verified(history)] == [str(leftover)]
    assert dumped(root / alone.group) == alone.records


def test_a_dump_has_the_records_that_a_reader_gets(alone, waiting):
    for stopped in (alone, waiting):
        assert (
            dumped(stopped.root / stopped.group) == stopped.records == stopped.before_trim[START:]
        )
    everything = dumped(waiting.root / waiting.group, "--all")
    assert everything.count(waiting.records[0]) == 2
    assert dumped(waiting.root / waiting.group / "00000001") == waiting.records[-2:]


def test_a_log_whose_offsets_have_gaps_is_dumped_alike(tmp_path):
    stopped = Stopped(tmp_path, slot_bits=0)
    assert (dumped(tmp_path / stopped.group), verified(tmp_path)) == (stopped.records, [])


def test_a_log_without_a_history_is_dumped_in_full_as_earlier_releases_did(tmp_path):
    stopped = Stopped(tmp_path, config={"cleanup.policy": "delete"})
    assert (dumped(tmp_path / stopped.group), verified(tmp_path)) == (stopped.before_trim, [])


def test_outside_a_data_directory_the_manifest_decides(waiting, tmp_path):
    group = shutil.copytree(waiting.root / waiting.group, tmp_path / "group")
    assert dumped(group) in (waiting.records, waiting.before_trim)


def test_cleaning_orders_are_readable(alone):
    log = alone.root / alone.group
    lines = map(json.loads, run("dump", log, "-o", "json")[0].splitlines())
    last = [line["order"] for line in lines if "order" in line][-1]
    assert (last["start"], last["compact_below"]) == (alone.records[0][0], 151)
    text = f"    order: start at offset {last['start']}, rewrite below 151, compact below 151"
    assert text in run("dump", log)[0]
