"""Requests to one broker, and its answers in a form that can be compared with another broker's."""

import sys
import time
from dataclasses import fields, is_dataclass

from contract.pages.kafka_apis import message_classes
from tests.support.kafka_batches import read_batches

REQUESTS = {each.__name__.removesuffix("Request"): each for each in message_classes("Request")}
OLDEST, NEWEST = 0, sys.maxsize
PATIENCE_S = 120
CHANGES = ("Create", "Delete", "Alter", "Incremental")
"""How the APIs begin whose effect may come after their answer."""
TEXTS = {"error_message", "batch_index_error_message", "documentation"}
"""Neither compared nor recorded."""
CHOSEN = {
    *("cluster_id", "topic_id", "producer_id", "member_id", "leader", "auth_bytes"),
    *("host", "port", "client_host", "log_dir", "partition_size", "total_bytes", "usable_bytes"),
    *("log_append_time_ms", "heartbeat_interval_ms", "transaction_start_time_ms"),
    *("replica_directory_id", "last_fetch_timestamp", "last_caught_up_timestamp"),
    *("member_epoch", "group_epoch", "assignment_epoch"),
}
"""By the broker: compared by the name that a conversation gave the value, else as "some"."""
OFFSETS = {
    *("base_offset", "offset", "log_start_offset"),
    *("first_offset", "last_offset", "start_offset"),
    *("high_watermark", "last_stable_offset", "low_watermark"),
}
KEYS = (
    *("name", "topic", "topic_name", "topic_id", "partition_index", "index", "group_id", "key"),
    *("member_id", "group_instance_id", "resource_name", "user", "mechanism", "api_key"),
    *("operation", "partition_id"),
)
"""The first of these that an element has stands for its place: Kafka keeps no order."""
_OLDEST_COMPARED = {
    "Produce": 3,
    "Fetch": 4,
    "OffsetCommit": 2,
    "CreateTopics": 2,
    "SaslHandshake": 1,
    "WriteTxnMarkers": 1,
    **dict.fromkeys(("ListOffsets", "OffsetFetch", "DeleteTopics", "DescribeConfigs"), 1),
    **dict.fromkeys(("DescribeAcls", "CreateAcls", "DeleteAcls", "DescribeLogDirs"), 1),
}
"""Kafka 4 has dropped older versions, and SaslHandshake 0 is followed by frames without headers."""


def versions_of(api):
    """Those that are compared."""
    return range(_OLDEST_COMPARED.get(api, REQUESTS[api].VERSIONS[0]), REQUESTS[api].VERSIONS.stop)


class Conversation:
    """In the versions nearest to `version`. A `~` in a request's strings stands for `prefix`."""

    def __init__(self, broker, version, prefix):
        self.broker, self.version, self.prefix = broker, version, prefix
        self.connection = broker.connect()
        self.names: dict[object, str] = {"*": "*"}
        self.first_offset = 0
        """Offsets are counted from it."""
        self._steps = {}

    def ask(self, step, /, **given):
        """`step` is "Api: what is asked", or just "Api" if the answer is not to be compared."""
        answer = self.send(step, self.connection, **given)()
        if answer is None:
            self.connection = self.broker.connect()
        if step.startswith(CHANGES):
            self.broker.settle()
        return answer

    def send(self, step, connection=None, /, *, since=0, keep=None, **given):
        """Gives the function that waits for the answer. `since`: the first version that can say
        this. `keep`: of the answer's lists only elements that contain this text are compared."""
        kind = REQUESTS[api := step.partition(":")[0]]
        version = min(max(self.version, since, versions_of(api)[0]), kind.VERSIONS[-1])
        connection = connection or self.broker.connect()
        connection.send(self._built(kind, given), version)

        def wait():
            answer = connection.answer()
            for field in fields(answer) if keep else ():
                if isinstance(found := getattr(answer, field.name), list):
                    found[:] = [e for e in found if keep.replace("~", self.prefix) in repr(e)]
            if ":" in step:
                assert step not in self._steps
                self._steps[step] = version, answer, self.first_offset
            return answer

        return wait

    def until(self, condition):
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            assert time.monotonic() < deadline, "it never came to hold"
            self.broker.settle()

    def topic(self, name="~t", partitions=2, configs=()):
        """The id of a new one."""
        topics = [(name, partitions, 1, (), configs)]
        (made,) = self.ask("CreateTopics", since=7, topics=topics).topics
        assert made.error_code == 0, made
        self.names[made.topic_id] = name
        return made.topic_id

    def answers(self):
        """By "Api vN: what is asked"; without the fields that have their default."""
        return {
            step.replace(":", f" v{version}:", 1): self._plain("", answer or "closed", first_offset)
            for step, (version, answer, first_offset) in self._steps.items()
        }

    def _built(self, kind, given):
        """A structure is given as a dict, or as a tuple of its first fields."""
        if isinstance(kind, list) and given:
            return [self._built(kind[0], each) for each in given]
        if isinstance(kind, type):
            kinds = {field.name: field.metadata["kind"] for field in fields(kind)}
            pairs = given.items() if isinstance(given, dict) else zip(kinds, given, strict=False)
            return kind(**{name: self._built(kinds[name], value) for name, value in pairs})
        return given.replace("~", self.prefix) if isinstance(given, str) else given

    def _plain(self, name, value, first_offset):
        if is_dataclass(value):
            return {
                field.name: plain
                for field in fields(value)
                if (found := getattr(value, field.name)) != field.default
                and (found, field.default) != ([], ())
                and field.name not in TEXTS
                and field.metadata["tag"] is None
                and (plain := self._plain(field.name, found, first_offset)) != field.default
            }
        if isinstance(value, list):
            items = [self._plain(name, each, first_offset) for each in value]
            return _by_key(items) if value and is_dataclass(value[0]) else sorted(items)
        if value in (None, -1, -2, "", b""):
            return "" if value == b"" else value
        if name in CHOSEN:
            return self.names.get(value, "some")
        if name in OFFSETS:
            return max(value - first_offset, 0)
        if name == "records":
            records = read_batches(value).items()
            return [f"{at - first_offset}={event.value[:8].decode()}" for at, event in records]
        if isinstance(value, bytes):
            value = self.names.get(value) or value.decode(errors="replace")
        return value.replace(self.prefix, "~")[:40] if isinstance(value, str) else value


def _by_key(items):
    found = {}
    for item in items:
        key = str(next((item.pop(key) for key in KEYS if item.get(key)), 0))
        while key in found:
            key += "'"
        found[key] = item
    return dict(sorted(found.items()))
