"""Tests how the settings of a host become the settings of its nodes."""

import os

import pytest

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.node.process import host_plan
from streamlog.node.process.host_plan import HOST_BUDGET_SETTINGS, plan_host_nodes, usable_cores


@pytest.fixture
def plan(tmp_path):
    def planned(settings):
        texts = dict(each.split("=", 1) for each in settings.split())
        return plan_host_nodes(NodeConfig.from_text(texts), tmp_path)

    return planned


def test_one_process_keeps_all_settings(plan):
    assert plan("") == [NodeConfig()]


def test_each_node_gets_its_own_id_ports_and_files(plan):
    first, _, third = plan(
        "processes=3 node.id=2 new.cluster=true bind=[::1]:9092 peer.port=9093 certs.dir=/c"
        " listeners=k=kafka-tls@[::1]:9094/two:443 operations.bind=[::1]:9095 audit.file=/a.jsonl"
    )
    assert (first.node_id, first.bind, first.peer_key_file) == (2, "[::1]:9092", "/c/peer.key")
    assert (third.node_id, third.advertised, third.peer_port) == (2002, "[::1]:9112", 9113)
    assert str(third.listeners[0]) == "k=kafka-tls@[::1]:9114/two:463"
    assert (third.operations_bind, third.audit_file) == ("[::1]:9115", "/a-2002.jsonl")
    assert (third.peer_key_file, third.tls_key_file) == ("/c/node-2002/peer.key", "/c/server.key")
    assert third.controllers == ((2, first.bind),)
    assert first.host_name == third.host_name == "host-2"


@pytest.mark.parametrize("count", [2, 8, 64])
def test_the_nodes_share_the_budgets_down_to_a_floor(plan, count):
    nodes, host = plan(f"processes={count}"), NodeConfig()
    for key in HOST_BUDGET_SETTINGS:
        assert sum(node[key] for node in nodes) == host[key] * max(1, count // 8)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("processes=0", "1 to 64, or auto"),
        ("processes=2.5", "1 to 64, or auto"),
        ("host.name=7", "not a number"),
        ("processes=2 node.id=1001", "1 to 999"),
        ("processes=2 peer.port=9102", "port 9102 twice"),
        ("processes=2 bind=localhost:65530", "port 65540 although"),
        ("processes=3 process.node.ids=7", "for each process"),
        ("processes=2 process.node.ids=1", "other than node.id"),
        ("processes=3 process.node.ids=7,7", "distinct"),
        ("processes=2 controllers=1@a:1,1001@a:11", "only the first"),
    ],
)
def test_impossible_settings_are_refused(plan, settings, message):
    with pytest.raises(StreamlogError, match=message):
        plan(settings)


def test_a_node_with_data_is_never_left_out(plan, tmp_path, monkeypatch):
    monkeypatch.setattr(host_plan, "usable_cores", lambda: 8)
    assert len(plan("processes=auto")) == 4
    (tmp_path / "node-2001").mkdir()
    (tmp_path / "node-2001/node.identity").touch()
    (tmp_path / "node-2001/journal").mkdir()
    assert len(plan("processes=auto")) == 3
    assert len(plan("processes=5")) == 5
    for settings in ("", "processes=2", "processes=3 process.node.ids=1001,7"):
        with pytest.raises(StreamlogError, match="node 2001 has data"):
            plan(settings)


def test_the_limit_of_an_enclosing_cgroup_counts(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(32))
    assert usable_cores(tmp_path) == 32
    for name, text in (
        ("proc/self/cgroup", "0::/a/b\n"),
        ("sys/fs/cgroup/a/cpu.max", "650000 100000\n"),
        ("sys/fs/cgroup/a/b/cpu.max", "max 100000\n"),
    ):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
    assert usable_cores(tmp_path) == 6
