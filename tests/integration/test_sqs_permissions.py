"""The access matrix for what the SQS gateway does on a user's behalf: subscriptions and move tasks.

Each case denies one permission, on a real secured node.
"""

import json
import re
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

import pytest

from streamlog.client import Acl, Binding, HeaderCondition, Operation, Security, User
from streamlog.client.sync import Admin
from tests.integration import test_sqs_keys
from tests.integration.test_doctor import typed
from tests.integration.test_sqs_keys import GROUP, TOPIC, code, sender
from tests.support.processes.node_processes import until

site = test_sqs_keys.site
READ, WRITE, DELETE = Operation.READ, Operation.WRITE, Operation.DELETE
ARN = "arn:aws:sqs:us-east-1:123456789012:"
RAW = {"RawMessageDelivery": "true"}


class Scene:
    """A topic, a queue and a dead-letter queue, and users with the least permissions on them."""

    def __init__(self, site):
        self.site, self.name = site, uuid4().hex
        name = self.name
        self.topic = site.sns.create_topic(Name=name)["TopicArn"]
        site.sqs.create_queue(QueueName=f"{name}-dead")
        policy = json.dumps({"deadLetterTargetArn": f"{ARN}{name}-dead", "maxReceiveCount": 9})
        site.sqs.create_queue(QueueName=name, Attributes={"RedrivePolicy": policy})
        self.stored = {"topic": f"sns.{name}", "queue": f"sqs.{name}", "dead": f"sqs.{name}-dead"}

    @contextmanager
    def denied(self, user, operation, kind, resource):
        denial = Acl(f"User:{user}", operation, kind, self.stored[resource], deny=True)
        self.site.admin.alter_access(put=[denial])
        yield
        self.site.admin.alter_access(remove=[denial])

    def subscribe(self, client, **attributes):
        endpoint = {"Protocol": "sqs", "Endpoint": ARN + self.name, "Attributes": RAW | attributes}
        return client.subscribe(TopicArn=self.topic, **endpoint)["SubscriptionArn"]

    def attributes(self, arn):
        return self.site.sns.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]

    def received(self, count=0):
        found = []

        def has_all():
            told = self.site.sqs.receive_message(QueueUrl=self.name, MaxNumberOfMessages=10)
            for each in told.get("Messages", ()):
                found.append(each["Body"])
                self.site.sqs.delete_message(
                    QueueUrl=self.name, ReceiptHandle=each["ReceiptHandle"]
                )
            return len(found) >= count

        until(has_all, f"{count} messages")
        return found


@pytest.fixture
def scene(site):
    return Scene(site)


def on_all(*rights):
    return [(operation, kind, prefix, True) for operation, kind, prefix in rights]


@pytest.fixture(scope="module")
def users(site):
    """A subscriber, a publisher and a mover. Each has its client and its key."""
    sends = on_all(*sender("sqs."))
    subscribes = on_all((DELETE, GROUP, "sns."), (READ, TOPIC, "sns."))
    moves = on_all((DELETE, GROUP, "sqs."), (READ, GROUP, "sqs."), (READ, TOPIC, "sqs."))
    return {
        "reader": site.user("reader", *subscribes, *sends, service="sns"),
        "shop": site.user("shop", *on_all(*sender("sns.")), service="sns"),
        "mover": site.user("mover", *moves, *sends),
    }


def native(site, token):
    return Admin(site.node.bootstrap, security=Security(ca_file=site.node.ca_file, token=token))


SUBSCRIBING = [
    (READ, TOPIC, "topic"),
    (DELETE, GROUP, "topic"),
    (Operation.DESCRIBE, GROUP, "queue"),
    (WRITE, TOPIC, "queue"),
    (WRITE, TOPIC, "dead"),
]


@pytest.mark.parametrize("right", SUBSCRIBING, ids=lambda each: f"{each[0].name}-{each[2]}")
def test_subscribing_and_changing_a_subscription_need_each_permission(scene, users, right):
    reader, policy = (
        users["reader"][0],
        json.dumps({"deadLetterTargetArn": f"{ARN}{scene.name}-dead"}),
    )
    with scene.denied("reader", *right):
        assert code(scene.subscribe, client=reader, RedrivePolicy=policy) == "AuthorizationError"
    assert not scene.site.sns.list_subscriptions_by_topic(TopicArn=scene.topic)["Subscriptions"]
    arn = scene.subscribe(scene.site.sns, RedrivePolicy=policy)
    change = {
        "SubscriptionArn": arn,
        "AttributeName": "RawMessageDelivery",
        "AttributeValue": "false",
    }
    with scene.denied("reader", *right):
        assert code(reader.set_subscription_attributes, **change) == "AuthorizationError"
    assert scene.attributes(arn)["SubscriptionPrincipal"] == "User:owner"


@pytest.mark.parametrize("right", [(READ, TOPIC, "topic"), (WRITE, TOPIC, "queue")], ids=str)
def test_deliveries_are_held_while_the_owner_lacks_a_permission(scene, users, right):
    arn, shop = scene.subscribe(users["reader"][0]), users["shop"][0]
    shop.publish(TopicArn=scene.topic, Message="before")
    assert scene.received(1) == ["before"]
    with scene.denied("reader", *right):
        for publisher in (shop, scene.site.sns):  # The second one may send to the queue itself.
            publisher.publish(TopicArn=scene.topic, Message="held")
        assert f"User:reader may not {right[0].name}" in scene.attributes(arn)["DeliveryProblem"]
        assert scene.received() == []
    assert scene.received(2) == ["held", "held"]
    until(lambda: "DeliveryProblem" not in scene.attributes(arn), "the reason is gone")


def test_a_subscription_outlives_the_key_that_made_it_but_not_the_last_key(scene, site):
    def labels():
        return site.admin.describe_queue(scene.stored["topic"]).labels

    topic, queue = scene.stored["topic"], scene.stored["queue"]
    rights = (DELETE, GROUP, topic), (READ, TOPIC, topic), *sender(queue)
    client, first = site.user("rotating", *rights, service="sns")
    arn, before = scene.subscribe(client), labels()
    second = site.key("rotating")
    until(lambda: labels() != before, "the second key has signed")
    site.file.write_text(site.file.read_text().replace(first, ""))
    with site.another_gateway() as fresh:  # It has never known the first key.
        told = fresh.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
        assert "DeliveryProblem" not in told
    site.file.write_text(site.file.read_text().replace(second, ""))
    until(lambda: "no valid key" in str(scene.attributes(arn)), "the file is read")
    site.sns.publish(TopicArn=scene.topic, Message="held")
    assert scene.received() == []
    scene.subscribe(site.sns)
    assert scene.received(1) == ["held"]


def test_the_subscription_of_a_deleted_user_says_how_to_take_it_over(scene, site):
    topic, queue = scene.stored["topic"], scene.stored["queue"]
    rights = (DELETE, GROUP, topic), (READ, TOPIC, topic), *sender(queue)
    arn = scene.subscribe(site.user("leaving", *rights, service="sns")[0])
    site.admin.alter_access(remove=[User("leaving")])
    site.sns.publish(TopicArn=scene.topic, Message="held")
    until(lambda: "no valid key" in str(scene.attributes(arn)), "the key is refused")
    assert "If that user was deleted, call Subscribe" in scene.attributes(arn)["DeliveryProblem"]
    scene.subscribe(site.sns)
    assert scene.received(1) == ["held"]


@pytest.mark.parametrize("owner", ["", "User:owner"])
def test_labels_that_a_native_client_writes_borrow_nobodys_permissions(scene, site, users, owner):
    id_ = str(uuid4())
    fields = {"Protocol": "sqs", "Endpoint": ARN + scene.name}
    labels = {f"subscription.{id_}.{key}": value for key, value in fields.items()}
    labels[f"owner.{id_[:13]}"] = f"0 not-a-proof {owner}"
    with scene.denied("reader", WRITE, TOPIC, "queue"), native(site, users["reader"][1]) as admin:
        admin.alter_queue(scene.stored["topic"], labels=labels)
        site.sns.publish(TopicArn=scene.topic, Message="x")
        assert "Call Subscribe again" in scene.attributes(f"{scene.topic}:{id_}")["DeliveryProblem"]
        assert scene.received() == []


def test_a_subscription_of_an_earlier_release_works_until_somebody_adopts_it(scene, site, users):
    arn, stored = scene.subscribe(site.sns), scene.stored["topic"]
    newer = [
        k for k in site.admin.describe_queue(stored).labels if k.startswith(("owner", "deliv"))
    ]
    never = [HeaderCondition("never")]
    with native(site, site.owner_key) as admin:
        old_form = [Binding(stored, all_of=never, none_of=never)]
        admin.alter_queue(stored, bindings=old_form, remove_labels=newer)
    users["shop"][0].publish(TopicArn=scene.topic, Message="held")
    site.sns.publish(TopicArn=scene.topic, Message="as before")
    assert scene.received() == ["as before"]
    assert "has no owner" in scene.attributes(arn)["DeliveryProblem"]
    # The gateway remembers a permission for a moment. A message that it accepts must still arrive.
    both, _ = site.user("both", *on_all(*sender("sns."), *sender("sqs.")), service="sns")
    both.publish(TopicArn=scene.topic, Message="allowed")
    with scene.denied("both", WRITE, TOPIC, "queue"):
        refused = code(both.publish, TopicArn=scene.topic, Message="late")
    assert scene.subscribe(users["reader"][0]) == arn
    expected = ["allowed", "held", *([] if refused else ["late"])]
    assert sorted(scene.received(len(expected))) == expected


def test_one_user_cannot_fill_a_topic_with_subscriptions(scene, users):
    def subscribe(number):
        policy = json.dumps({"color": ["x" * (20_000 >> number // 3)]})
        given = {"Endpoint": f"{number}@example.invalid", "Attributes": {"FilterPolicy": policy}}
        return code(users["reader"][0].subscribe, TopicArn=scene.topic, Protocol="email", **given)

    assert {subscribe(number) for number in range(30)} == {None, "SubscriptionLimitExceeded"}
    scene.subscribe(scene.site.sns, FilterPolicy=json.dumps({"color": ["x" * 2_000]}))


@pytest.mark.parametrize("right", [(READ, TOPIC, "dead"), (WRITE, TOPIC, "queue")], ids=str)
def test_a_move_task_needs_its_permissions_at_the_start_and_while_it_runs(scene, users, right):
    def newest():
        return sqs.list_message_move_tasks(SourceArn=task["SourceArn"])["Results"][0]

    mover, sqs, dead = users["mover"][0], scene.site.sqs, f"{scene.name}-dead"
    task = {"SourceArn": ARN + dead, "DestinationArn": ARN + scene.name}
    sqs.send_message(QueueUrl=dead, MessageBody="x")
    (hidden,) = sqs.receive_message(QueueUrl=dead, VisibilityTimeout=600)["Messages"]
    with scene.denied("mover", *right):
        assert code(mover.start_message_move_task, **task) == "AccessDenied"
    mover.start_message_move_task(**task)
    with scene.denied("mover", *right):
        handle = hidden["ReceiptHandle"]
        sqs.change_message_visibility(QueueUrl=dead, ReceiptHandle=handle, VisibilityTimeout=0)
        until(lambda: newest()["Status"] == "FAILED", "the task fails")
    reason = newest()["FailureReason"]
    assert "User:mover may not" in reason
    assert f" {right[0].name} " in reason
    assert scene.received() == []
    assert sqs.receive_message(QueueUrl=dead)["Messages"]


def test_the_documented_acls_let_users_send_and_receive(site, tmp_path):
    site.sqs.create_queue(QueueName="orders")
    names = {"shop": "documented-shop", "worker": "documented-worker"}
    shop, worker = (site.user(each, *sender("sqs.other"))[0] for each in names.values())
    there = {"STREAMLOG_BOOTSTRAP": site.node.bootstrap, "XDG_CONFIG_HOME": str(tmp_path)}
    page = (Path(__file__).parents[2] / "docs/developers/sqs.md").read_text()
    for user, options in re.findall(r"(?m)^streamlog acl allow (\w+) (.*)", page):
        line = f"streamlog acl allow {names[user]} {options}"
        assert typed(line, **there, **site.node.client_environment).exit_code == 0
    shop.send_message(QueueUrl="orders", MessageBody="x")
    (message,) = worker.receive_message(QueueUrl="orders", WaitTimeSeconds=20)["Messages"]
    worker.delete_message(QueueUrl="orders", ReceiptHandle=message["ReceiptHandle"])
