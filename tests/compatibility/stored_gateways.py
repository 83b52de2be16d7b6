"""What the gateways keep in an archive: SQS queues, an SNS topic and Pub/Sub subscriptions."""

import json
import time
from contextlib import closing, contextmanager

from streamlog.client.sync import Admin
from streamlog.gateways.pubsub.api import pb
from tests.support.patience import PATIENT, deadline
from tests.support.processes import pubsub_gateway, sqs_gateway
from tests.support.processes.pubsub_calls import answer, channel_to

ARN = "arn:aws:{}:us-east-1:123456789012:{}".format
STANDARD, FIFO, DEAD = "orders", "steps.fifo", "dead"
REDRIVE = {"deadLetterTargetArn": ARN("sqs", DEAD), "maxReceiveCount": 5}
TOPIC = "projects/stored/topics/events"
FILTERED, REWOUND = (f"projects/stored/subscriptions/{each}" for each in ("filtered", "rewound"))
CENTURY_S = 100 * 365 * 86_400


def _keep_forever(cluster):
    """Both clouds limit retention to some weeks, but the archive is opened years later."""
    with Admin(cluster.bootstrap, policy=PATIENT) as admin:
        for topic in admin.list_topics():
            if topic.name.startswith(("sqs.", "sns.", "pubsub.")):
                admin.alter_topic(topic.name, config={"retention.ms": CENTURY_S * 1_000})
        for queue in admin.list_queues("sqs."):
            admin.alter_queue(
                queue.name, labels={"attribute.MessageRetentionPeriod": str(CENTURY_S)}
            )


def _collect(count, poll):
    found, in_time = [], deadline()
    while len(found) < count:
        found += poll()
        in_time()
    return found


@contextmanager
def _aws(cluster):
    with (
        sqs_gateway.gateway(cluster.bootstrap, "--no-signatures") as gateway,
        closing(gateway.client("sqs")) as sqs,
        closing(gateway.client("sns")) as sns,
    ):
        yield sqs, sns


def _take(sqs, queue, count):
    """Receive and delete messages, one at a time."""

    def poll():
        found = sqs.receive_message(
            QueueUrl=queue, WaitTimeSeconds=1, MessageAttributeNames=["All"], AttributeNames=["All"]
        ).get("Messages", [])
        for each in found:
            sqs.delete_message(QueueUrl=queue, ReceiptHandle=each["ReceiptHandle"])
        return found

    return _collect(count, poll)


def _region(name):
    return {"region": {"DataType": "String", "StringValue": name}}


def _announce(sns, word):
    for region in ("us", "eu"):
        sns.publish(
            TopicArn=ARN("sns", "news"),
            Message=f"{word} {region}",
            MessageAttributes=_region(region),
        )


@contextmanager
def _pubsub(cluster):
    with pubsub_gateway.gateway(cluster.bootstrap) as gateway, channel_to(gateway.address) as link:
        yield lambda method, request: answer(link, method, request, ())


def _publish(call, word):
    messages = [
        pb.PubsubMessage(
            data=f"{word} {region}".encode(), attributes={"region": region}, ordering_key="k"
        )
        for region in ("us", "eu")
    ]
    call("Publish", pb.PublishRequest(topic=TOPIC, messages=messages))


def _pull(call, subscription, count):
    """Pull and acknowledge messages, one at a time."""

    def poll():
        pulled = call("Pull", pb.PullRequest(subscription=subscription, max_messages=1))
        found = pb.PullResponse.FromString(pulled).received_messages
        for each in found:
            done = pb.AcknowledgeRequest(subscription=subscription, ack_ids=[each.ack_id])
            call("Acknowledge", done)
        return [each.message.data.decode() for each in found]

    return _collect(count, poll)


def fill_gateways(cluster):
    with _aws(cluster) as (sqs, sns):
        sqs.create_queue(QueueName=DEAD)
        attributes = {"RedrivePolicy": json.dumps(REDRIVE), "VisibilityTimeout": "600"}
        sqs.create_queue(QueueName=STANDARD, Attributes=attributes, tags={"team": "shop"})
        attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
        sqs.create_queue(QueueName=FIFO, Attributes=attributes | {"VisibilityTimeout": "600"})
        for body in ("deleted", "first", "second"):
            sqs.send_message(QueueUrl=FIFO, MessageBody=body, MessageGroupId="ann")
        _take(sqs, FIFO, 1)
        sns.subscribe(
            TopicArn=sns.create_topic(Name="news")["TopicArn"],
            Protocol="sqs",
            Endpoint=ARN("sqs", STANDARD),
            Attributes={"RawMessageDelivery": "true", "FilterPolicy": '{"region": ["eu"]}'},
        )
        _announce(sns, "old")
    with _pubsub(cluster) as call:
        call("CreateTopic", pb.Topic(name=TOPIC))
        shared = {"topic": TOPIC, "enable_message_ordering": True, "ack_deadline_seconds": 600}
        wanted = 'attributes.region = "eu"'
        call("CreateSubscription", pb.Subscription(name=FILTERED, filter=wanted, **shared))
        call("CreateSubscription", pb.Subscription(name=REWOUND, labels={"a": "b"}, **shared))
        _publish(call, "done")
        time.sleep(0.01)
        (seek := pb.SeekRequest(subscription=REWOUND)).time.GetCurrentTime()
        _publish(call, "old")
        _pull(call, FILTERED, 1)
        _pull(call, REWOUND, 4)
        call("Seek", seek)
    _keep_forever(cluster)


def check_gateways(cluster):
    with _aws(cluster) as (sqs, sns):
        found = sqs.get_queue_attributes(QueueUrl=STANDARD, AttributeNames=["RedrivePolicy"])
        assert json.loads(found["Attributes"]["RedrivePolicy"]) == REDRIVE
        assert sqs.list_queue_tags(QueueUrl=STANDARD)["Tags"] == {"team": "shop"}
        sqs.send_message(QueueUrl=FIFO, MessageBody="new", MessageGroupId="ann")
        steps = [(m["Body"], m["Attributes"]["MessageGroupId"]) for m in _take(sqs, FIFO, 3)]
        assert steps == [("first", "ann"), ("second", "ann"), ("new", "ann")]
        _announce(sns, "new")
        news = {each["Body"]: each["MessageAttributes"] for each in _take(sqs, STANDARD, 2)}
        assert news == {"old eu": _region("eu"), "new eu": _region("eu")}
    with _pubsub(cluster) as call:
        _publish(call, "new")
        assert _pull(call, FILTERED, 2) == ["old eu", "new eu"]
        assert _pull(call, REWOUND, 4) == ["old us", "old eu", "new us", "new eu"]
        stored = call("GetSubscription", pb.GetSubscriptionRequest(subscription=REWOUND))
        assert pb.Subscription.FromString(stored).labels == {"a": "b"}
