"""Queues on whole nodes in virtual time, by their gRPC calls."""

from streamlog.model.access.entries import User
from streamlog.model.batch import iterate_frames
from streamlog.v1 import queue_service_pb2 as pb
from tests.support.simulated.closed_world import ClosedWorld


class QueueWorld(ClosedWorld):
    """With the topics "t" and "dlq". Calls are the admin's, go to node `via`, and are about "q"."""

    def __init__(self, *, nodes=1, partitions=1, **settings):
        super().__init__(nodes=nodes, **{"groups_partitions": 1, **settings})
        self.via = 1
        for name in ("t", "dlq"):
            self.call("CreateTopic", self.admin, name=name, partition_count=partitions)
        self._new_topics = {name: self.parts(1).cluster.view.topic(name) for name in ("t", "dlq")}

    def reset(self):
        """Delete the queues and the users of a test, and recreate its topics with one partition."""
        view = self.parts(1).cluster.view
        for queue in self.call("ListQueues", self.admin).queues:
            self.ask("DeleteQueue", queue.name)
        assert view.state is not None
        users = [entry.name for entry in view.state.access.values() if isinstance(entry, User)]
        if added_users := [User(name) for name in users if name != "admin"]:
            self.alter(remove=added_users)
        for topic in list(view.topics()):
            if not topic.name.startswith("__") and not self._is_unused(topic):
                self.call("DeleteTopic", self.admin, name=topic.name)
        for name in ("t", "dlq"):
            if view.topic(name) is None:
                self.call("CreateTopic", self.admin, name=name, partition_count=1)
                self._new_topics[name] = view.topic(name)
        self.via = 1
        self.audit.clear()
        assert self.cluster.all_failures() == []

    def _is_unused(self, topic):
        """Return whether a topic is still as this world created it."""
        if topic != self._new_topics.get(topic.name):
            return False
        partition = self.parts(1).data.partitions.find(topic.topic_id, 0)
        if partition.start or (frames := partition.read_nowait(partition.start, 1 << 20)) is None:
            return False
        return all(header.control for _, header in iterate_frames(frames))

    def ask(self, method, queue="q", **fields):
        return self.call(method, self.admin, self.via, queue=queue, **fields)

    def create(self, queue="q", bindings=({"topic": "t"},), *, from_end=False, **settings):
        usual = {"dead_letter_topic": "dlq", "backoff_jitter_percent": 0}
        definition = {"bindings": bindings, "settings": _texts(usual | settings)}
        return self.ask("CreateQueue", queue, definition=definition, from_end=from_end)

    def change(self, **settings):
        self.ask("AlterQueue", definition={"settings": _texts(settings)})

    def send(self, *records, topic="t"):
        """Values, or the fields of records."""
        sent = [each if isinstance(each, dict) else {"value": each} for each in records]
        results = self.call("Publish", self.admin, self.via, topic=topic, records=sent).results
        assert not any(each.error.reason for each in results)

    def receive(self, count=1_000, **fields):
        return list(self.ask("Receive", max_messages=count, **fields).messages)

    def settle(self, how, messages, **fields):
        """The distinct results, as "OK" or "GONE"."""
        receipts = [each.receipt for each in messages]
        settlement = {"disposition": f"DISPOSITION_{how}", "receipts": receipts, **fields}
        results = self.ask("Settle", settlements=[settlement]).results
        names = {pb.SettleResult.Name(each).removeprefix("SETTLE_RESULT_") for each in results}
        return " ".join(sorted(names))

    def consume(self, token=None, queue="q", **start):
        """A Consume stream at the coordinator, whose start is confirmed."""
        coordinator = self.ask("DescribeQueue", queue, from_memory=True).queue.status.coordinator
        stream = self.open("Consume", token or self.admin, coordinator)
        stream.started = stream.ask(start={"queue": queue, **start})
        return stream

    def status(self):
        return self.ask("DescribeQueue").queue.status

    def dead_letters(self):
        """Those that were not asked for in the last hour."""
        self.create("dead", [{"topic": "dlq"}], dead_letter_topic="", lease_ms="1h")
        self.run(1)
        return self.receive(queue="dead")


def values(messages):
    return [each.record.value for each in messages]


def pushed(*responses):
    """The values that these responses of a Consume stream deliver."""
    return [r.value for each in responses for run in each.messages for r in run.records]


def receipts(*responses):
    return [r for each in responses for run in each.messages for r in run.receipts]


def settlement(how, *responses, **fields):
    return [{"disposition": f"DISPOSITION_{how}", "receipts": receipts(*responses), **fields}]


def _texts(settings):
    return {key.replace("_", "."): str(value) for key, value in settings.items()}
