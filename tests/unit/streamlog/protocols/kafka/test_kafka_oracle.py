"""A node answers as a real Kafka did. tests/kafka/README.md says how to record that again."""

from tests.kafka.oracle.brokers import SimulatedNode
from tests.kafka.oracle.conversation import REQUESTS, versions_of
from tests.kafka.oracle.differences import outdated, unexplained
from tests.kafka.oracle.recording import CONVERSATIONS, answers_of, disagreements, recorded


def test_answers_are_kafkas_but_for_the_named_differences():
    lines: list[str] = []
    with SimulatedNode() as node:
        for name in CONVERSATIONS:
            lines += disagreements(recorded(name), answers_of(node, name), name)
    assert not unexplained(lines), "\n".join(unexplained(lines))
    assert not outdated(lines), "these no longer occur: delete them from differences.py"


def test_every_api_is_recorded_in_its_oldest_and_newest_version():
    asked = {step.partition(":")[0] for name in CONVERSATIONS for step in recorded(name)}
    served = {f"{api} v{versions_of(api)[at]}" for api in REQUESTS for at in (0, -1)}
    assert served - asked == set()
