"""The recording that `make test` compares us with is what Kafka says. RECORD=1 makes it anew."""

import os

import pytest

from tests.kafka.oracle.brokers import LiveKafka, SimulatedNode
from tests.kafka.oracle.conversation import versions_of
from tests.kafka.oracle.differences import unexplained
from tests.kafka.oracle.recording import CONVERSATIONS, answers_of, disagreements, record, recorded


@pytest.mark.parametrize("name", CONVERSATIONS)
def test_kafka_answers_as_recorded(kafka_broker, name):
    with LiveKafka(kafka_broker) as kafka:
        answers = answers_of(kafka, name)
    if os.environ.get("RECORD"):
        record(name, answers)
    assert list(disagreements(answers, recorded(name), name)) == []


@pytest.mark.parametrize("name", CONVERSATIONS)
def test_we_answer_as_kafka_in_the_versions_between(kafka_broker, name):
    apis = {step.split()[0] for step in recorded(name)}
    versions = sorted({version for api in apis for version in versions_of(api)[1:-1]})
    with LiveKafka(kafka_broker) as kafka, SimulatedNode() as node:
        both = answers_of(kafka, name, versions), answers_of(node, name, versions)
    lines = unexplained(disagreements(*both, name))
    assert not lines, "\n".join(lines)
