"""Operators hear once that connections become many, too many, and few again."""

import logging

from streamlog.cluster.problems import NodeProblems, Problem
from streamlog.node.connection_watch import ConnectionMonitor
from streamlog.node.metrics.counters import NodeCounters


def test_each_step_is_told_once(caplog):
    """Numbers that swing around a bound do not fill the log."""
    caplog.set_level(logging.INFO)
    counters, problems = NodeCounters(), NodeProblems()
    watch = ConnectionMonitor(100, counters, problems)
    told = []
    for connections in (79, 80, 79, 81, 100, 99, 100, 94, 71, 69, 80):
        watch.update(connections, 0)
        told.append([record.message for record in caplog.records])
        caplog.clear()
        assert counters.connections == connections
    assert told == [
        [],
        ["connections_high"],
        [],
        [],
        ["problem_found"],
        [],
        [],
        ["problem_over"],
        [],
        [],
        ["connections_high"],
    ]


def test_files_that_wait_for_a_descriptor_are_a_problem_while_they_do():
    """They are counted since the start."""
    problems = NodeProblems()
    watch = ConnectionMonitor(100, NodeCounters(), problems)
    lasts = []
    for waits in (0, 3, 9, 9, 9, 10):
        watch.update(1, waits)
        lasts.append(Problem.DESCRIPTORS_EXHAUSTED in problems.current)
    assert lasts == [False, True, True, False, False, True]


def test_a_port_that_other_nodes_can_not_reach_is_named():
    """For as long as they say so."""
    problems = NodeProblems()
    watch = ConnectionMonitor(100, NodeCounters(), problems)
    watch.update(1, 0, 9093)
    assert "port 9093" in problems.current[Problem.PEER_PORT_UNREACHABLE]
    watch.update(1, 0, None)
    assert not problems.current


def test_a_full_listener_is_reported_although_the_node_has_room(caplog):
    watch = ConnectionMonitor(100, counters := NodeCounters(), NodeProblems())
    watch.update(73, 0, busiest=(70, 70))
    assert any("at its limit of 70" in str(vars(each)) for each in caplog.records)
    assert counters.connections == 73
