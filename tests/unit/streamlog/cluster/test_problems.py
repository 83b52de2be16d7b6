"""What is wrong with a node, told once and as long as it lasts."""

import logging

from streamlog.cluster.problems import NodeProblems, Problem


def test_a_problem_is_logged_when_it_begins_and_when_it_ends(caplog):
    """However often it is found meanwhile; the newest detail counts."""
    caplog.set_level(logging.INFO)
    problems = NodeProblems()
    problems.clear(Problem.DISK_FULL)
    problems.report(Problem.DISK_FULL, "9 bytes are free")
    problems.report(Problem.DISK_FULL, "8 bytes are free")
    assert dict(problems.current) == {Problem.DISK_FULL: "8 bytes are free"}
    problems.clear(Problem.DISK_FULL)
    assert not problems.current
    assert [(each.levelname, each.message) for each in caplog.records] == [
        ("ERROR", "problem_found"),
        ("INFO", "problem_over"),
    ]
