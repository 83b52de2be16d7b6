"""The doctor finds a held SNS subscription in the labels that a real gateway writes."""

import json
from uuid import uuid4

from streamlog.tools.doctor import subscriptions
from tests.integration import test_sqs, test_sqs_dead_letters
from tests.integration.test_sqs import fifo_topic, subscribe
from tests.support.processes.node_processes import until

gateways, native, make = test_sqs.gateways, test_sqs.native, test_sqs.make
sqs, sns, run = test_sqs.sqs, test_sqs.sns, test_sqs_dead_letters.run


def test_a_held_subscription_is_reported_until_it_delivers(make, sns, native, run, monkeypatch):
    def findings():
        found = json.loads(run("streamlog doctor -o json").stdout)
        return [e for e in found if e["check"] == "subscription_held" and name in e["problem"]]

    topic, healthy, unfit = fifo_topic(sns), make(fifo=True), make(fifo=True)
    name = topic.rpartition(":")[2]
    subscribe(sns[0], topic, healthy)
    held = subscribe(sns[0], topic, unfit)
    sns[0].subscribe(TopicArn=topic, Protocol="email", Endpoint="pending@example.invalid")
    native.admin().alter_topic(unfit.stored, config={"deduplication.window.ms": 0})
    sns[0].publish(TopicArn=topic, Message=uuid4().hex, MessageGroupId="g")
    assert findings() == []  # The message is too young.
    monkeypatch.setattr(subscriptions, "SUBSCRIPTION_STALLED_MS", 0)
    until(lambda: len(findings()) == 1, "the healthy subscription has stored its position")
    (finding,) = findings()
    assert unfit.name in finding["problem"]
    assert held in finding["remedy"]
    native.admin().alter_topic(unfit.stored, config={"deduplication.window.ms": "5m"})
    until(lambda: not findings(), "it has delivered")
