"""The systems of `make bench` take turns, and a failure costs only its own figures."""

import pytest

from benchmarks import suite
from benchmarks.__main__ import choose, parse
from benchmarks.peers import nats, rabbitmq
from benchmarks.processes import timed_runs
from benchmarks.report import Results
from benchmarks.rounds import Rounds, Side, Workload
from benchmarks.system import System
from benchmarks.workloads import QUICK


def side(name, events):
    """Return a side without servers, which notes its starts (+) and stops (-) in `events`."""

    class Noted(System):
        clients = ""

        async def start(self):
            events.append(f"+{name}")

        def stop(self):
            events.append(f"-{name}")

        def description(self):
            return name

        def pids(self):
            return []

        async def create_topic(self, *_):
            pass

        delete_topic = settle = create_topic

    Noted.name = name
    return Side(name, Noted)


def noting(events, fails_at=None):
    async def run(system, _):
        events.append(system.name + "".join(system.topic_settings))
        if len(events) == fails_at:
            raise RuntimeError("broken")
        return {"turn": len(events)}

    return run


async def measured(**workloads):
    results = Results("a", 3)
    await Rounds(QUICK, results).run(workloads)
    return results


async def test_each_round_begins_with_another_side_and_clusters_run_only_while_needed():
    events = []
    a, b = side("a", events), side("b", events)
    synced = Side("b with fsync", b.kind, {"!": "1"})
    results = await measured(
        first=Workload(noting(events), [], [a, b, synced]), last=Workload(noting(events), [], [a])
    )
    assert " ".join(events) == "+a a +b b b! b b! a b! a b -b a a a -a"
    assert results.figures["first"]["b"] == [{"turn": 4}, {"turn": 6}, {"turn": 11}]


async def test_a_side_that_fails_has_no_figure_and_gets_a_new_cluster():
    events = []
    sides = [side("a", events), side("b", events)]
    results = await measured(
        first=Workload(noting(events, fails_at=5), [], sides),
        last=Workload(noting(events), [], sides[1:]),
    )
    assert " ".join(events) == "+a a +b b b -b a a -a +b b b b -b"
    assert results.failures == ["b: first failed: broken"]
    assert {name: list(found) for name, found in results.figures.items()} == {
        "first": ["a"],
        "last": ["b"],
    }


async def test_a_turn_first_waits_until_the_running_cluster_of_the_last_turn_is_idle(monkeypatch):
    monkeypatch.setattr("os.sync", lambda: None)
    events = []
    a, b = side("a", []), side("b", [])

    async def until_idle(system):
        events.append(f"({system.name})")

    async def run(system, _):
        await System.settle(system)
        events.append(system.name)
        return {}

    a.kind.until_idle = b.kind.until_idle = until_idle
    await measured(first=Workload(run, [], [b, a]), last=Workload(run, [], [b]))
    assert "".join(events) == "(b)b(a)(b)a(a)a(b)(a)b(b)b(a)(b)a" + "(b)b" * 3


async def test_a_workload_that_spoils_the_cluster_gets_a_new_cluster_for_each_turn():
    events = []
    await measured(only=Workload(noting(events), [], [side("a", events)], spoils_the_cluster=True))
    assert events == ["+a", "a", "-a"] * 3


async def test_a_peer_that_cannot_be_installed_is_named_once(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(nats, "SERVER", tmp_path / "nats-server")
    results = await measured(**choose(parse(["--only", "nats"])))
    assert results.failures == ["NATS: its start failed: go is missing; install Go 1.26 or newer"]
    assert not any(results.figures.values())


async def test_without_micromamba_an_installed_rabbitmq_is_used(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(rabbitmq, "CONDA_PREFIX", tmp_path / "cache")
    monkeypatch.setattr(rabbitmq, "INSTALLED_SCRIPTS", tmp_path)
    with pytest.raises(RuntimeError, match="install micromamba, or Debian's package"):
        await rabbitmq.install_server()
    (tmp_path / "rabbitmq-server").touch()
    assert await rabbitmq.install_server() == tmp_path


@pytest.mark.parametrize(
    ("words", "sides"),
    [
        ("queue-50", ["streamlog", "RabbitMQ", "Kafka"]),
        ("queue-50 --quick", ["streamlog", "RabbitMQ"]),
        ("queue-50 --quick --only kafka", ["Kafka"]),
        ("single --secure --quick", ["streamlog, secured", "streamlog, unsecured"]),
    ],
)
def test_the_command_line_selects_the_sides(words, sides):
    (workload,) = choose(parse(words.split())).values()
    assert [each.name for each in workload.sides] == sides


def test_the_sides_of_a_workload_have_equally_many_nodes(tmp_path):
    for name, workload in (suite.MQTT | suite.REDIS_CLIENTS | suite.NATS_CLIENTS).items():
        node_counts = {side.kind(tmp_path, 3).nodes for side in workload.sides}
        assert node_counts == {1 if "one-node" in name else 3}, name


async def test_a_load_generator_gets_the_count_that_its_last_rate_needs_for_the_time():
    counts, rates = [], iter([10_000, 20_000, 30_000])

    async def send(count):
        counts.append(count)
        return {"records_per_s": next(rates)}

    figures = await timed_runs(send, 4, [])
    assert counts == [1_000, 5_000, 80_000]
    assert (figures["records"], figures["records_per_s"]) == (86_000, 30_000)


def test_the_quick_run_names_only_workloads_that_exist():
    assert set(choose(parse(["--quick"]))) == set(suite.QUICK_RUN)


def test_transactions_of_each_size_are_in_the_full_run_and_have_their_own_switch():
    quick = choose(parse(["--transactions", "--quick"]))
    assert list(quick) == [f"confluent-transactions-{size}" for size in (1, 100, 10_000)]
    assert set(quick) < set(choose(parse(["--transactions"]))) < set(choose(parse([])))


@pytest.mark.parametrize("words", ["nothing", "--rounds 0", "--json /", "--json /no/such/file"])
def test_a_wrong_command_line_is_refused_before_the_run(words):
    with pytest.raises(SystemExit, match="2"):
        parse(words.split())
