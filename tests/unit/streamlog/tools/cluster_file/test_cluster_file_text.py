"""A cluster file means what it says, or is refused with its line and its value."""

import json
import re

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from streamlog.client import Binding, HeaderCondition
from streamlog.files.small_files import decode_text
from streamlog.tools.cluster_file.layout import ClusterLayout, QueueLayout, redacted_label
from streamlog.tools.cluster_file.parsing import parse_layout
from streamlog.tools.cluster_file.writing import json_text, yaml_text
from streamlog.tools.cluster_file.yaml_values import InvalidClusterFile

TOPIC, QUEUE = "topics:\n  a:\n    ", "queues:\n  a:\n    "
ACL = "acls:\n- principal: ann\n  "
BOMB = "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n}, ' * 9}]\n" for n in range(12))
MISTAKES = {
    "line 1: the file defines nothing": "topics:\n",
    "line 1: the file has no field 'topic'; did you mean topics?": "topic: {}",
    "line 1: topics is a list": "topics:\n- name: a",
    "line 3: 'a' is already in line 2": "topics:\n  a:\n  'a':",
    "line 3: a second document": "topics: {}\n---\nqueues: {}",
    "replace the no-break spaces": TOPIC + "partitions:\u00a03\n    settings: {}",
    "indent with spaces": "topics:\n\ta:",
    "line 2: YAML does not allow the character '\\x00'": "topics:\n  \0",
    "line 8: the values and their aliases expand": BOMB,
    "the alias *a has no anchor": "topics: &a {b: *a}",
    "nested more than 20": "[" * 5_000,
    "line 1: the tag": "topics: !!set {}",
    "line 2: topic '__queues' is reserved": "topics:\n  __queues:",
    "line 2: topic name 'a b'": "topics:\n  a b:",
    "the AMQP broker manages it": "topics:\n  mq.default.a:",
    "the SQS gateway manages it": "queues:\n  sns.a:",
    "line 3: partitions is '010'; give a number without": TOPIC + "partitions: 010",
    "line 3: partitions is '1:30'": TOPIC + "partitions: 1:30",
    "line 3: partitions is '0'; give a whole number from 1": TOPIC + "partitions: 0",
    "line 3: partitions is empty": TOPIC + "partitions:",
    "line 4: retention.ms = '3M'": TOPIC + "settings:\n      retention.ms: 3M",
    "did you mean retention.ms": TOPIC + "settings: {retention_ms: 1d}",
    "dead.letter.topic is 'null'": QUEUE + "settings: {dead.letter.topic: null}",
    "a topic that the queue does not read": QUEUE + "settings: {dead.letter.topic: a}",
    "the number of bindings is 0": QUEUE + "bindings: []",
    "line 5: key is empty": QUEUE + "bindings:\n    - topic: b\n      key: #.paid",
    "least is '1,5'": QUEUE + "bindings: {topic: b, all_of: {header: h, least: '1,5'}}",
    "give straight quotes": QUEUE + "labels: {team: “web”}",
    "put * in quotes": ACL + "topic: *\n",
    "line 3: allow is 'write'; give operations of a group": ACL + "allow: write\n  group: g",
    "has topic and group": ACL + "allow: read\n  topic: t\n  group: g",
    "line 4: cluster is 'no'": ACL + "allow: alter\n  cluster: no",
    "line 2: name is 't*'": ACL + "allow: read\n  topic: t*",
    "is '10M'; give a size": "quotas: {ann: {fetch_bytes_per_second: 10M}}",
}


@pytest.mark.parametrize("words", MISTAKES)
def test_a_mistake_is_named(words):
    with pytest.raises(InvalidClusterFile, match=re.escape(words)):
        parse_layout(MISTAKES[words])


def test_names_and_labels_stay_text():
    layout = parse_layout("topics: {no: , 010: , null: }\n" + QUEUE + "labels: {on: no, v: 1.10}")
    assert list(layout.topics) == ["no", "010", "null"]
    assert layout.queues["a"].labels == {"on": "no", "v": "1.10"}


def test_own_keys_override_merged_ones():
    text = "topics:\n  a: &a {partitions: 2, replication_factor: 3}\n  b: {partitions: 4, <<: *a}"
    topic = parse_layout(f"---\n{text}\n---\n").topics["b"]
    assert (topic.partitions, topic.replication_factor) == (4, 3)


@settings(max_examples=25)
@given(st.text(), st.binary(), st.floats(allow_nan=False))
@example("<<", b"null", float("inf"))
@example("“a” \x85\u2028\u202e\ufeff\U000e0001😀\\ud83d\\ude00\r\n", b"\xff", 1e22)
def test_what_is_written_is_read_back(text, data, number):
    conditions = [HeaderCondition("h", equals=data), HeaderCondition("h", most=number)]
    queue = QueueLayout(
        (Binding("010", any_of=conditions),), {}, dict([redacted_label(text, text)])
    )
    layout = ClusterLayout(["queues"], queues={"no": queue})
    json.loads(json_text(layout), parse_constant=pytest.fail)
    for write in (yaml_text, json_text):
        read = parse_layout(decode_text(write(layout).encode())).queues["no"]
        assert QueueLayout(read.bindings, read.settings, read.labels) == queue
