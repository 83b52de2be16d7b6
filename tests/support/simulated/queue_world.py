"""Queues on whole nodes in virtual time, by their gRPC calls."""

from streamlog.v1 import queue_service_pb2 as pb
from tests.support.simulated.closed_world import ClosedWorld


class QueueWorld(ClosedWorld):
    """With the topics "t" and "dlq". Calls are the admin's, go to node `via`, and are about "q"."""

    def __init__(self, *, nodes=1, partitions=1, **settings):
        super().__init__(nodes=nodes, **{"groups_partitions": 1, **settings})
        self.via = 1
        for name in ("t", "dlq"):
            self.call("CreateTopic", self.admin, name=name, partition_count=partitions)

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
