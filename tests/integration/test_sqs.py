"""boto3 at two gateways of one real node. What moto's suites show is left to tests/sqs."""

import json
import socket
import time
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener
from uuid import uuid4
from xml.etree import ElementTree as ET

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from streamlog.client.sync import Client
from tests.support.patience import PATIENCE_S
from tests.support.processes.node_processes import until
from tests.support.processes.sqs_gateway import gateway

ALL = {"MessageSystemAttributeNames": ["All"], "MessageAttributeNames": ["All"]}
COLOR = {"color": {"DataType": "String", "StringValue": "red"}}


class Queue:
    """Its methods are boto3's, at the first gateway; those of `other` go to the second."""

    def __init__(self, clients, name):
        self._clients, self.name, self.stored = clients, name, f"sqs.{name}"
        self.arn = f"arn:aws:sqs:us-east-1:123456789012:{name}"

    def __getattr__(self, action):
        return lambda **given: getattr(self._clients[0], action)(QueueUrl=self.name, **given)

    @property
    def other(self):
        return Queue(self._clients[::-1], self.name)

    def send(self, body, group=None, **more):
        fifo = {"MessageGroupId": group, "MessageDeduplicationId": body} if group else {}
        return self.send_message(MessageBody=body, **fifo | more)

    def now(self, **more):
        return self.receive_message(**{"MaxNumberOfMessages": 10, **ALL, **more}).get(
            "Messages", []
        )

    def take(self, count=1, **more):
        found = []

        def has_all():
            wanted = min(10, count - len(found))
            found.extend(self.now(MaxNumberOfMessages=wanted, WaitTimeSeconds=5, **more))
            return len(found) == count

        until(has_all, f"{count} messages")
        return found

    def counts(self):
        told = self.get_queue_attributes(AttributeNames=["All"])["Attributes"]
        return [int(told[f"ApproximateNumberOfMessages{k}"]) for k in ("", "NotVisible", "Delayed")]


def bodies(messages):
    return [each["Body"] for each in messages]


def fail(queue, count):
    taken = queue.take(count)
    for each in taken:
        queue.change_message_visibility(ReceiptHandle=each["ReceiptHandle"], VisibilityTimeout=0)
    return taken


def refused(code, call, **given):
    with pytest.raises(ClientError) as raised:
        call(**given)
    assert raised.value.response["Error"]["Code"] == code


@pytest.fixture(scope="module")
def gateways(bootstrap):
    with gateway(bootstrap, "--no-signatures") as one, gateway(bootstrap, "--no-signatures") as two:
        yield one, two


@pytest.fixture(scope="module")
def sqs(gateways):
    with closing(gateways[0].client("sqs")) as one, closing(gateways[1].client("sqs")) as two:
        yield one, two


@pytest.fixture(scope="module")
def sns(gateways):
    with closing(gateways[0].client("sns")) as one, closing(gateways[1].client("sns")) as two:
        yield one, two


@pytest.fixture(scope="module")
def native(bootstrap):
    with Client(bootstrap) as client:
        yield client


@pytest.fixture
def make(sqs):
    def made(*, fifo=False, dead_letters=None, receives=1, name=None, **attributes):
        name = name or uuid4().hex + ".fifo" * fifo
        if dead_letters:
            policy = {"deadLetterTargetArn": dead_letters.arn, "maxReceiveCount": receives}
            attributes["RedrivePolicy"] = json.dumps(policy)
        attributes = {"VisibilityTimeout": 600, "FifoQueue": fifo, **attributes}
        sqs[0].create_queue(QueueName=name, Attributes={k: str(v) for k, v in attributes.items()})
        return Queue(sqs, name)

    return made


@pytest.mark.quick
def test_a_message_is_received_at_one_gateway_and_settled_at_another(make):
    queue, elsewhere = make(), make()
    sent = queue.send("a", MessageAttributes=COLOR)
    (first,) = queue.other.take()
    assert (first["MessageId"], first["MessageAttributes"]) == (sent["MessageId"], COLOR)
    assert (queue.now(), queue.counts()) == ([], [0, 1, 0])
    stale = {"ReceiptHandle": first["ReceiptHandle"]}
    refused("ReceiptHandleIsInvalid", elsewhere.delete_message, **stale)
    queue.change_message_visibility(**stale, VisibilityTimeout=0)
    (second,) = queue.take()
    assert second["Attributes"]["ApproximateReceiveCount"] == "2"
    code = "AWS.SimpleQueueService.MessageNotInflight"
    refused(code, queue.change_message_visibility, **stale, VisibilityTimeout=0)
    queue.delete_message(**stale)
    assert queue.counts() == [0, 1, 0]
    queue.other.delete_message(ReceiptHandle=second["ReceiptHandle"])
    assert queue.counts() == [0, 0, 0]


def test_a_message_is_hidden_for_twelve_hours_in_all(make):
    (queue := make()).send("a")
    handle = {"ReceiptHandle": queue.take()[0]["ReceiptHandle"]}
    time.sleep(1)
    refused(
        "InvalidParameterValue", queue.change_message_visibility, **handle, VisibilityTimeout=43_200
    )
    queue.change_message_visibility(**handle, VisibilityTimeout=43_000)


@pytest.mark.quick
def test_native_clients_share_the_queue(make, native):
    queue = make()
    queue.send("from SQS", MessageAttributes=COLOR)
    with native.queue(queue.stored) as worker:
        (message,) = worker.receive()
        assert (message.value, dict(message.headers)["color"]) == (b"from SQS", b"red")
        message.ack()
    headers = {"color": b"red", "raw": b"\xff", "no name": b"x"}
    with native.producer() as producer:
        producer.send(queue.stored, b"\x00\xff", headers=headers, timestamp_ms=10**12)
    (first,), (second,) = queue.take(VisibilityTimeout=0), queue.take()
    assert first["MessageId"] == second["MessageId"]
    assert b64decode(first["Body"]) == b"\x00\xff"
    assert first["MessageAttributes"] == COLOR | {
        "raw": {"DataType": "Binary", "BinaryValue": b"\xff"},
        "streamlog.encoding": {"DataType": "String", "StringValue": "base64"},
    }
    native.admin().alter_queue(queue.stored, settings={"lease.ms": "2m"})
    told = queue.get_queue_attributes(AttributeNames=["VisibilityTimeout"])
    assert told["Attributes"] == {"VisibilityTimeout": "120"}


def test_the_largest_message_passes_a_delay_and_a_dead_letter_queue(make):
    dead, body = make(), "".join(chr(0x10000 + n * n % 0xFFFF) for n in range(1 << 18))
    queue = make(dead_letters=dead)
    queue.send(body, DelaySeconds=1)
    assert bodies(queue.take(VisibilityTimeout=0)) == bodies(dead.take()) == [body]


def test_a_fifo_queue_keeps_order_and_takes_a_message_once_from_all_gateways(make):
    queue = make(fifo=True)
    entries = [
        {"Id": n, "MessageBody": n, "MessageGroupId": "g", "MessageDeduplicationId": n}
        for n in "0123456789"
    ]
    sent = queue.send_message_batch(Entries=entries)["Successful"]
    assert queue.other.send_message_batch(Entries=entries)["Successful"] == sent
    queue.send("x", "another")
    taken = queue.take(3)
    assert bodies(queue.other.now()) == ["x"]
    handles = [{"Id": each["Body"], "ReceiptHandle": each["ReceiptHandle"]} for each in taken]
    queue.delete_message_batch(Entries=handles)
    taken += queue.other.now()
    assert [(m["Body"], m["MessageId"], m["Attributes"]["SequenceNumber"]) for m in taken] == [
        (each["Id"], each["MessageId"], each["SequenceNumber"]) for each in sent
    ]


@pytest.mark.parametrize("delay_s", [0, 1])
@pytest.mark.parametrize(("scope", "kept"), [("queue", "ad"), ("messageGroup", "acd")])
def test_the_scope_of_deduplication(make, delay_s, scope, kept):
    queue = make(fifo=True, DelaySeconds=delay_s, DeduplicationScope=scope)
    for body, group, id_ in ("ag1", "bg1", "ch1", "dg2"):
        queue.send(body, group, MessageDeduplicationId=id_)
    until(lambda: queue.counts()[2] == 0, "none is delayed")
    assert sorted(bodies(queue.now())) == [*kept]


def test_a_fifo_queue_keeps_order_and_deduplicates_while_its_delay_changes(make):
    queue = make(fifo=True, DelaySeconds=900, dead_letters=make(fifo=True))
    first = queue.send("a", "g")
    assert (queue.now(VisibilityTimeout=0), queue.counts()) == ([], [0, 0, 1])
    queue.set_queue_attributes(Attributes={"DelaySeconds": "0"})
    assert queue.send("a", "g")["MessageId"] == first["MessageId"]
    queue.send("b", "g")
    queue.set_queue_attributes(Attributes={"DelaySeconds": "1"})
    began = time.time()
    queue.send("b", "g")
    queue.send("c", "g")
    taken = []
    for _ in "abc":
        taken += queue.take()
        queue.delete_message(ReceiptHandle=taken[-1]["ReceiptHandle"])
    assert time.time() - began >= 0.99
    assert (bodies(taken), queue.counts()) == ([*"abc"], [0, 0, 0])
    assert {each["Attributes"]["ApproximateReceiveCount"] for each in taken} == {"1"}


def test_deduplication_holds_at_all_gateways_while_its_attributes_change(make):
    def sent_ids():
        here, there = ([at.send(b, "g")["MessageId"] for b in sent] for at in (queue, queue.other))
        assert here == there
        return here

    queue, sent, ids = make(fifo=True), [], []
    for name, value in (
        ("DeduplicationScope", "messageGroup"),
        ("ContentBasedDeduplication", "true"),
        ("DeduplicationScope", "queue"),
    ):
        sent.append(value)
        ids.append(sent_ids()[-1])
        queue.set_queue_attributes(Attributes={name: value})
        assert sent_ids() == ids
    queue.send("new", "g")
    queue.send("another group, and so a duplicate", "h", MessageDeduplicationId="new")
    assert (queue.counts(), bodies(queue.now())) == ([4, 0, 0], [*sent, "new"])


def test_a_purge_forgets_deduplication_ids_at_all_gateways(make):
    (queue := make(fifo=True)).other.send("a", "g")
    queue.purge_queue()
    queue.other.send("a", "g")
    queue.send("a", "g")
    assert bodies(queue.now()) == ["a"]


def test_a_delay_is_never_short_and_a_purge_takes_delayed_messages_too(make):
    queue, began = make(DelaySeconds=900), time.monotonic()
    queue.send("late")
    queue.send("soon", DelaySeconds=1)
    assert bodies(queue.take()) == ["soon"]
    assert time.monotonic() - began >= 1
    queue.send("now", DelaySeconds=0)
    until(lambda: queue.counts() == [1, 1, 1], "one of each")
    queue.purge_queue()
    assert queue.counts() == [0, 0, 0]
    refused("AWS.SimpleQueueService.PurgeQueueInProgress", queue.other.purge_queue)


def test_messages_are_kept_for_the_retention_period(make, native):
    def kept_ms():
        config = native.admin().describe_topic(queue.stored).config
        return next(int(each.value) for each in config if each.key == "retention.ms")

    queue = make(MessageRetentionPeriod=3_600)
    assert kept_ms() == 3_600_000
    with native.producer() as producer:
        for days in (15, 15, 15, 13):
            sent_ms = b"%d" % (time.time() * 1_000 - days * 86_400_000)
            producer.send(queue.stored, b"%d" % days, headers={"aws.SentTimestamp": sent_ms})
    queue.set_queue_attributes(Attributes={"MessageRetentionPeriod": "1209600"})
    assert kept_ms() == 14 * 86_400_000
    (kept,) = queue.take()
    assert (kept["Body"], kept["Attributes"]["ApproximateReceiveCount"]) == ("13", "1")
    assert queue.counts() == [0, 1, 0]


def test_a_queue_reports_no_longer_retention_than_its_topic_has(make, native):
    def reported():
        found = queue.get_queue_attributes(AttributeNames=["All"])
        return found["Attributes"]["MessageRetentionPeriod"]

    queue = make(MessageRetentionPeriod=3_600)
    native.admin().alter_topic(queue.stored, config={"retention.ms": 120_000})
    assert reported() == "120"
    for seconds in ("3600", "600"):
        native.admin().alter_topic(queue.stored, config={"retention.ms": 120_000})
        queue.set_queue_attributes(Attributes={"MessageRetentionPeriod": seconds})
        assert reported() == seconds


def test_a_burst_of_failures_neither_pauses_a_queue_nor_drops_a_message(make):
    queue = make()
    for _ in range(11):
        queue.send_message_batch(Entries=[{"Id": str(n), "MessageBody": "x"} for n in range(10)])
    fail(queue, 110)
    for count in range(2, 9):
        first = queue.now(VisibilityTimeout=0)[0]
        assert first["Attributes"]["ApproximateReceiveCount"] == str(count)
    assert queue.counts() == [110, 0, 0]


def test_a_queue_that_is_made_anew_is_empty_and_takes_messages(make):
    queue = make()
    queue.other.send("old")
    queue.send("delayed", DelaySeconds=900)
    queue.delete_queue()
    refused("AWS.SimpleQueueService.NonExistentQueue", queue.send, body="lost")
    make(name=queue.name).other.send("new")
    assert (queue.counts(), bodies(queue.now())) == ([1, 0, 0], ["new"])


@pytest.mark.parametrize("fifo", [False, True])
def test_a_queue_keeps_its_type(make, fifo):
    queue = make(fifo=fifo)
    with pytest.raises(ClientError, match=r"InvalidAttributeValue.*parameter FifoQueue.*cannot"):
        queue.set_queue_attributes(Attributes={"FifoQueue": str(not fifo)})
    queue.set_queue_attributes(Attributes={"FifoQueue": str(fifo)})


def test_concurrent_creations_agree(sqs):
    def create(number):
        try:
            attributes = {"DelaySeconds": str(number % 2)}
            return (
                sqs[number // 4].create_queue(QueueName=name, Attributes=attributes) and number % 2
            )
        except sqs[0].exceptions.QueueNameExists:
            return None

    name = uuid4().hex
    with ThreadPoolExecutor(8) as pool:
        assert [*pool.map(create, range(8))] in ([0, None] * 4, [None, 1] * 4)


def test_a_poll_whose_caller_has_left_takes_no_message(make, gateways, native):
    def waiting():
        return native.admin().describe_queue(queue.stored).waiting_receivers

    queue = make()
    form = f"Action=ReceiveMessage&WaitTimeSeconds=20&QueueUrl={queue.name}"
    with socket.create_connection(gateways[0].address) as caller:
        caller.sendall(f"POST /?{form} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        until(waiting, "it polls")
    began = time.monotonic()
    until(lambda: not waiting(), "the poll ends")
    assert time.monotonic() - began < 15


def test_a_gateway_that_stops_answers_its_polls(bootstrap, make, native):
    queue = make()
    with ThreadPoolExecutor() as pool:
        with gateway(bootstrap, "--no-signatures") as third:
            client = third.client("sqs")
            poll = pool.submit(client.receive_message, QueueUrl=queue.name, WaitTimeSeconds=20)
            until(lambda: native.admin().describe_queue(queue.stored).waiting_receivers, "it polls")
        assert "Messages" not in poll.result()
        client.close()


def finished(sqs, dead):
    def newest():
        return sqs[1].list_message_move_tasks(SourceArn=dead.arn)["Results"][0]

    until(lambda: newest()["Status"] not in ("RUNNING", "CANCELLING"), "the task ends")
    return newest()


@pytest.mark.parametrize("group", [None, "g"])
def test_dead_letters_stay_what_they_were_and_move_back(make, sqs, group):
    dead = make(fifo=bool(group))
    one, two = (make(fifo=bool(group), dead_letters=dead, receives=2) for _ in range(2))
    for queue in (one, two):
        queue.send(queue.name, group, MessageAttributes=COLOR)
        fail(queue, 1)
        (last,) = fail(queue, 1)
    until(lambda: dead.counts()[0] == 2, "both are dead")
    (letter,) = (each for each in fail(dead, 2) if each["Body"] == two.name)
    for key in ("MessageId", "Body", "MessageAttributes"):
        assert letter[key] == last[key]
    told = letter["Attributes"]
    assert (told["ApproximateReceiveCount"], told["DeadLetterQueueSourceArn"]) == ("3", two.arn)
    assert (told["SentTimestamp"] == last["Attributes"]["SentTimestamp"]) == (not group)
    sources = dead.list_dead_letter_source_queues()["queueUrls"]
    assert {url.rpartition("/")[2] for url in sources} == {one.name, two.name}

    sqs[0].start_message_move_task(SourceArn=dead.arn)
    task = finished(sqs, dead)
    assert (task["Status"], task["ApproximateNumberOfMessagesMoved"]) == ("COMPLETED", 2)
    for queue in (one, two):
        (back,) = queue.now()
        assert (back["Body"], back["MessageAttributes"]) == (queue.name, COLOR)
        assert back["Attributes"]["ApproximateReceiveCount"] == "1"
    assert dead.counts() == [0, 0, 0]


@pytest.mark.parametrize("group", [None, "g"])
def test_a_move_task_waits_for_messages_in_flight_and_leaves_later_ones(make, sqs, group):
    dead = make(fifo=bool(group))
    queue = make(fifo=bool(group), dead_letters=dead)
    for body in "abc":
        dead.send(body, group)
    (inspected,) = dead.take()
    sqs[0].start_message_move_task(SourceArn=dead.arn, DestinationArn=queue.arn)
    dead.send("later", group)
    time.sleep(1)  # A task that ended early would have done so by now.
    (task,) = sqs[1].list_message_move_tasks(SourceArn=dead.arn)["Results"]
    assert (task["Status"], task["ApproximateNumberOfMessagesToMove"]) == ("RUNNING", 3)
    dead.change_message_visibility(ReceiptHandle=inspected["ReceiptHandle"], VisibilityTimeout=0)
    assert finished(sqs, dead)["Status"] == "COMPLETED"
    assert (bodies if group else lambda found: sorted(bodies(found)))(queue.now()) == [*"abc"]
    (later,) = dead.now()
    assert (later["Body"], later["Attributes"]["ApproximateReceiveCount"]) == ("later", "1")


def test_a_move_task_that_fails_or_is_cancelled_loses_nothing(make, sqs):
    dead = make()
    start = sqs[0].start_message_move_task
    refused("InvalidParameterValue", start, SourceArn=dead.arn)
    queue = make(dead_letters=dead)
    for _ in range(10):
        dead.send_message_batch(Entries=[{"Id": str(n), "MessageBody": "x"} for n in range(10)])
    start(SourceArn=dead.arn)
    assert finished(sqs, dead)["FailureReason"].startswith("CouldNotDetermineMessageSource")
    assert dead.counts() == [100, 0, 0]

    slowly = {"SourceArn": dead.arn, "DestinationArn": queue.arn, "MaxNumberOfMessagesPerSecond": 1}
    handle = start(**slowly)["TaskHandle"]
    refused("InvalidParameterValue", sqs[1].start_message_move_task, **slowly)
    sqs[1].cancel_message_move_task(TaskHandle=handle)
    task = finished(sqs, dead)
    moved = task["ApproximateNumberOfMessagesMoved"]
    assert (task["Status"], queue.counts()[0], dead.counts()[0]) == (
        "CANCELLED",
        moved,
        100 - moved,
    )


def test_a_move_task_fails_when_its_gateway_stops_and_another_goes_on(make, sqs, bootstrap):
    dead = make()
    queue = make(dead_letters=dead)
    for _ in range(10):
        dead.send_message_batch(Entries=[{"Id": str(n), "MessageBody": "x"} for n in range(10)])
    task = {"SourceArn": dead.arn, "DestinationArn": queue.arn}
    with gateway(bootstrap, "--no-signatures") as third, closing(third.client("sqs")) as client:
        client.start_message_move_task(**task, MaxNumberOfMessagesPerSecond=1)
    assert "has stopped" in finished(sqs, dead)["FailureReason"]
    sqs[0].start_message_move_task(**task)
    assert finished(sqs, dead)["Status"] == "COMPLETED"
    assert dead.counts()[0] == 0
    assert queue.counts()[0] + dead.counts()[1] >= 100


def test_a_dead_letter_queue_may_refuse_sources(make):
    policy = {"redrivePermission": "byQueue", "sourceQueueArns": [Queue((), "welcome").arn]}
    dead = make(RedriveAllowPolicy=json.dumps(policy))
    refused("InvalidParameterValue", make, dead_letters=dead)
    make(name="welcome", dead_letters=dead)


def subscribe(sns, topic, queue, **attributes):
    given = {"TopicArn": topic, "Protocol": "sqs", "Endpoint": queue.arn, "Attributes": attributes}
    return sns.subscribe(**given)["SubscriptionArn"]


@pytest.mark.quick
def test_a_topic_fans_out_by_filters_as_soon_as_any_gateway_has_subscribed(make, sns):
    topic = sns[0].create_topic(Name=uuid4().hex * 8)["TopicArn"]
    assert {"TopicArn": topic} in sns[1].list_topics()["Topics"]
    sns[0].publish(TopicArn=topic, Message="before")
    every, red, fallback = make(), make(), make()
    first = subscribe(sns[1], topic, every)
    subscribe(sns[1], topic, red, RawMessageDelivery="true", FilterPolicy='{"color": ["red"]}')
    policy = json.dumps({"deadLetterTargetArn": fallback.arn})
    subscribe(sns[1], topic, Queue((), "absent"), RedrivePolicy=policy, RawMessageDelivery="true")
    sent = sns[0].publish(TopicArn=topic, Message="é", Subject="s", MessageAttributes=COLOR)
    until(lambda: every.counts()[0], "the copy is there")
    sns[1].unsubscribe(SubscriptionArn=first)
    sns[0].publish(TopicArn=topic, Message="plain")
    (envelope,) = map(json.loads, bodies(every.take()))
    assert envelope.pop("Timestamp").endswith("Z")
    assert envelope == {
        "Type": "Notification",
        "MessageId": sent["MessageId"],
        "TopicArn": topic,
        "Subject": "s",
        "Message": "é",
        "MessageAttributes": {"color": {"Type": "String", "Value": "red"}},
    }
    assert [(each["Body"], each["MessageAttributes"]) for each in red.take()] == [("é", COLOR)]
    assert bodies(fallback.take(2)) == ["é", "plain"]
    assert every.now() == red.now() == []


def fifo_topic(sns):
    attributes = {"FifoTopic": "true", "ContentBasedDeduplication": "true"}
    return sns[0].create_topic(Name=f"{uuid4()}.fifo", Attributes=attributes)["TopicArn"]


def drained(queue, count):
    """Return the bodies of a FIFO queue in order, and check that it has no more than `count`."""
    until(lambda: queue.counts()[0] >= count, f"{count} messages")
    found = []
    while taken := queue.now():
        found += bodies(taken)
        handles = [{"Id": str(n), "ReceiptHandle": m["ReceiptHandle"]} for n, m in enumerate(taken)]
        queue.delete_message_batch(Entries=handles)
    assert len(found) == count
    return found


def test_all_queues_get_the_order_of_the_log_although_a_gateway_is_killed(
    make, sns, native, bootstrap
):
    def publish(number):
        if number == 40:
            third.process.kill()
        with suppress(BotoCoreError):  # What a killed gateway has stored must reach every queue.
            body = f"{number} " + "x" * 20_000 * (number % 2)
            clients[number % 3].publish(TopicArn=topic, Message=body, MessageGroupId="g")

    topic, queues = fifo_topic(sns), [make(fifo=True), make(fifo=True)]
    for queue in queues:
        subscribe(sns[0], topic, queue, RawMessageDelivery="true")
    with (
        gateway(bootstrap, "--no-signatures") as third,
        closing(third.client("sns")) as doomed,
        ThreadPoolExecutor(6) as pool,
    ):
        clients = *sns, doomed
        list(pool.map(publish, range(48)))
    log = [each.value.decode() for each in native.read("sns." + topic.rpartition(":")[2])]
    assert len(log) >= 32
    assert [drained(each, len(log)) for each in queues] == [log, log]


def test_a_message_that_only_reached_the_log_is_delivered_without_another_publish(
    make, sns, native
):
    topic = fifo_topic(sns)
    subscribe(sns[0], topic, queue := make(fifo=True), RawMessageDelivery="true")
    sns[0].publish(TopicArn=topic, Message="a", MessageGroupId="g")
    (first,) = native.read(stored := "sns." + topic.rpartition(":")[2])
    with native.producer() as producer:
        producer.send(stored, b"a record that no gateway wrote")
        producer.send(stored, b"b", key=b"g", headers=first.headers)
    assert drained(queue, 2) == ["a", "b"]
    until(
        lambda: any(
            key.startswith("delivered.") and int(value[:12]) >= first.offset + 3
            for key, value in native.admin().describe_queue(stored).labels.items()
        ),
        "the position is stored",
    )


def test_a_new_filter_policy_or_subscription_gets_no_earlier_message(make, sns):
    topic, queues = fifo_topic(sns), [make(fifo=True), make(fifo=True)]
    policy = '{"color": ["red"]}'
    arn = subscribe(sns[0], topic, queues[0], RawMessageDelivery="true", FilterPolicy=policy)
    sns[0].publish(TopicArn=topic, Message="early", MessageGroupId="g")
    subscribe(sns[0], topic, queues[1], RawMessageDelivery="true")
    sns[0].set_subscription_attributes(
        SubscriptionArn=arn, AttributeName="FilterPolicy", AttributeValue="{}"
    )
    sns[1].publish(TopicArn=topic, Message="late", MessageGroupId="g")
    assert [drained(each, 1) for each in queues] == [["late"], ["late"]]


def test_a_subscription_of_an_earlier_release_works_and_a_broken_one_harms_nobody(
    make, sns, native
):
    topic, queue, unfit = fifo_topic(sns), make(fifo=True), make(fifo=True)
    stored = "sns." + topic.rpartition(":")[2]
    good = {"Protocol": "sqs", "Endpoint": queue.arn, "RawMessageDelivery": "true"}
    every = good, good | {"FilterPolicy": "[", "RedrivePolicy": "5"}, {"Protocol": "sqs"}
    labels = {
        f"subscription.{id_}.{key}": value
        for id_, fields in zip((uuid4() for _ in every), every, strict=True)
        for key, value in fields.items()
    }
    native.admin().alter_queue(stored, labels=labels)
    held = subscribe(sns[0], topic, unfit, RawMessageDelivery="true")
    native.admin().alter_topic(unfit.stored, config={"deduplication.window.ms": 0})
    for number, body in enumerate("abc"):
        sns[number % 2].publish(TopicArn=topic, Message=body, MessageGroupId="g")
    assert drained(queue, 3) == [*"abc"]

    def problem():
        told = sns[1].get_subscription_attributes(SubscriptionArn=held)["Attributes"]
        return told.get("DeliveryProblem", "")

    until(lambda: "deduplication.window.ms" in problem(), "the reason is shown")
    native.admin().alter_topic(unfit.stored, config={"deduplication.window.ms": "5m"})
    assert drained(unfit, 3) == [*"abc"]


def test_a_subscription_names_its_missing_queue(make, sns, sqs, gateways):
    topic = sns[0].create_topic(Name=uuid4().hex)["TopicArn"]
    typo, dead = Queue(sqs, uuid4().hex), Queue(sqs, uuid4().hex)
    arn = subscribe(sns[0], topic, typo)

    def problem():
        told = sns[1].get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
        return told.get("DeliveryProblem", "")

    missing = f"The queue {typo.name} does not exist."
    assert problem().startswith(f"{missing} Messages are dropped.")
    sns[0].publish(TopicArn=topic, Message="lost")
    until(lambda: f'"Dropped 1 message. {missing}"' in gateways[0].logged(), "the cause is logged")
    policy = json.dumps({"deadLetterTargetArn": dead.arn})
    sns[0].set_subscription_attributes(
        SubscriptionArn=arn, AttributeName="RedrivePolicy", AttributeValue=policy
    )
    assert f"The dead-letter queue {dead.name} does not exist. Messages are dropped." in problem()
    make(name=dead.name)
    assert f"{missing} Messages go to the dead-letter queue {dead.name}." in problem()
    make(name=typo.name)
    assert problem() == ""


def test_the_log_says_that_a_dropped_copy_was_too_large(make, sns, native, gateways):
    topic, queue = sns[0].create_topic(Name=uuid4().hex)["TopicArn"], make()
    native.admin().alter_topic(queue.stored, config={"max.batch.bytes": 4_096})
    subscribe(sns[0], topic, queue)
    sns[0].publish(TopicArn=topic, Message="".join(uuid4().hex for _ in range(1_000)))
    reason = f'"Dropped 1 message. The copy is too large for the queue {queue.name}."'
    until(lambda: reason in gateways[0].logged(), "the cause is logged")


def test_a_repeated_publish_reaches_a_fifo_queue_once(make, sns):
    topic = fifo_topic(sns)
    subscribe(sns[0], topic, queue := make(fifo=True), RawMessageDelivery="true")
    entries = [{"Id": n, "Message": n, "MessageGroupId": "g"} for n in "0123456789"]
    one, two = (s.publish_batch(TopicArn=topic, PublishBatchRequestEntries=entries) for s in sns)
    assert one["Successful"] == two["Successful"]
    assert drained(queue, 10) == [*"0123456789"]


def test_other_protocols_are_refused_or_stay_pending_and_are_never_called(sns):
    topic = sns[0].create_topic(Name=uuid4().hex)["TopicArn"]
    refused("InvalidParameter", sns[0].subscribe, TopicArn=topic, Protocol="lambda", Endpoint="f")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        arn = sns[0].subscribe(TopicArn=topic, Protocol="http", Endpoint=url)["SubscriptionArn"]
        sns[0].publish(TopicArn=topic, Message="x")
        told = sns[0].get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
        assert told["PendingConfirmation"] == "true"
        listener.settimeout(0)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_a_topic_has_a_maximum_message_size(make, sns):
    def set_size(size):
        given = {"AttributeName": "MaximumMessageSize", "AttributeValue": str(size)}
        sns[0].set_topic_attributes(TopicArn=topic, **given)

    attributes, body = {"MaximumMessageSize": str(1 << 20)}, "x" * (1 << 20)
    topic = sns[0].create_topic(Name=uuid4().hex, Attributes=attributes)["TopicArn"]
    subscribe(sns[0], topic, queue := make())
    sns[0].publish(TopicArn=topic, Message=body)
    assert json.loads(queue.take()[0]["Body"])["Message"] == body
    mail = {"TopicArn": topic, "Protocol": "email", "Endpoint": "a@example.invalid"}
    refused("InvalidParameter", sns[0].subscribe, **mail)
    set_size(1_024)
    refused("InvalidParameter", sns[1].publish, TopicArn=topic, Message=body[:1_025])
    entries = [{"Id": n, "Message": body[:600]} for n in "ab"]
    batch = {"TopicArn": topic, "PublishBatchRequestEntries": entries}
    refused("BatchRequestTooLong", sns[1].publish_batch, **batch)
    sns[0].subscribe(**mail)
    refused("InvalidParameter", set_size, size=1 << 20)


def test_parameters_have_the_limits_and_defaults_that_aws_documents(make, sns):
    def number(text):
        return {"MessageAttributes": {"n": {"DataType": "Number", "StringValue": text}}}

    queue, topic = make(), sns[0].create_topic(Name=uuid4().hex)["TopicArn"]
    for text in ("-" + "9" * 38, "1e126", "1E-128", "0", "1." + "0" * 50):
        queue.send("x", **number(text))
    for text in ("1" * 39, "1.1e126", "-9e-129"):
        refused("InvalidParameterValue", queue.send, body="x", **number(text))
        refused(
            "ParameterValueInvalid", sns[0].publish, TopicArn=topic, Message="x", **number(text)
        )
    lists = {"a": {"DataType": "String", "StringValue": "x", "StringListValues": ["y"]}}
    unsupported = "AWS.SimpleQueueService.UnsupportedOperation"
    refused(unsupported, queue.send, body="x", MessageAttributes=lists)
    trace = {"AWSTraceHeader": {"DataType": "Number", "StringValue": "1"}}
    refused("InvalidParameterValue", queue.send, body="x", MessageSystemAttributes=trace)
    refused("InvalidParameterValue", queue.now, ReceiveRequestAttemptId="x" * 129)
    grant = {"AWSAccountIds": ["1"], "Actions": ["*"]}
    refused("InvalidParameterValue", queue.add_permission, Label="a b", **grant)
    refused("InvalidAttributeValue", make, fifo=True, FifoThroughputLimit="perMessageGroupId")
    source = make(RedrivePolicy=json.dumps({"deadLetterTargetArn": queue.arn}))
    told = source.get_queue_attributes(AttributeNames=["RedrivePolicy"])["Attributes"]
    assert json.loads(told["RedrivePolicy"])["maxReceiveCount"] == 10
    by_protocol = {"TopicArn": topic, "MessageStructure": "json"}
    sns[0].publish(Message='{"default": "x", "sqs": ""}', **by_protocol)
    twice = '{"default": "x", "default": "y"}'
    refused("InvalidParameter", sns[0].publish, Message=twice, **by_protocol)


def test_the_password_of_an_endpoint_is_neither_shown_nor_stored(sns, native):
    def labels():
        return str(native.admin().describe_queue(f"sns.{name}").labels)

    topic = sns[0].create_topic(Name=(name := uuid4().hex))["TopicArn"]
    url = "https://hook:s3cr@t@hooks.invalid/orders?token=s3cr"
    arn = sns[0].subscribe(TopicArn=topic, Protocol="https", Endpoint=url)["SubscriptionArn"]
    assert "s3cr" not in labels()
    told = sns[1].get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
    assert told["Endpoint"] == "https://hook:****@hooks.invalid/orders?token=****"
    earlier = {"Protocol": "http", "Endpoint": "http://old:s3cr@hooks.invalid/"}
    stored = {f"subscription.earlier.{key}": value for key, value in earlier.items()}
    native.admin().alter_queue(f"sns.{name}", labels=stored)
    assert "s3cr" not in str(sns[1].list_subscriptions_by_topic(TopicArn=topic))
    assert sns[1].subscribe(TopicArn=topic, **earlier)["SubscriptionArn"] == f"{topic}:earlier"
    until(lambda: "s3cr" not in labels(), "a sweep has removed it")


def test_deleting_while_paging_skips_nothing(make, sqs):
    prefix, seen = uuid4().hex, []
    names = [make(name=f"{prefix}{n}").name for n in range(3)]
    paginator = sqs[0].get_paginator("list_queues")
    for page in paginator.paginate(QueueNamePrefix=prefix, PaginationConfig={"PageSize": 1}):
        seen += (url.rpartition("/")[2] for url in page["QueueUrls"])
        sqs[0].delete_queue(QueueUrl=seen[-1])
    assert seen == names


def test_subscriptions_come_in_pages(sns):
    topic = sns[0].create_topic(Name=uuid4().hex)["TopicArn"]
    given = ({"Protocol": "email", "Endpoint": f"{n}@example.invalid"} for n in range(101))
    made = {sns[0].subscribe(TopicArn=topic, **each)["SubscriptionArn"] for each in given}
    pages = [*sns[1].get_paginator("list_subscriptions_by_topic").paginate(TopicArn=topic)]
    assert [len(each["Subscriptions"]) for each in pages] == [100, 1]
    assert {each["SubscriptionArn"] for page in pages for each in page["Subscriptions"]} == made


def test_the_query_protocol_at_the_url_of_a_queue(make, gateways):
    def call(**fields):
        with build_opener(ProxyHandler({})).open(
            url, urlencode(fields).encode(), PATIENCE_S
        ) as told:
            return ET.parse(told)

    url, body = f"{gateways[0].url}/123456789012/{make().name}", "<a>\r\n&é"
    entry = "SendMessageBatchRequestEntry.1."
    attribute = {"Name": "n", "Value.DataType": "Binary", "Value.BinaryValue": "/w=="}
    fields = {"Id": "x", "MessageBody": body} | {
        f"MessageAttribute.1.{k}": v for k, v in attribute.items()
    }
    sent = call(Action="SendMessageBatch", **{entry + key: value for key, value in fields.items()})
    received = call(Action="ReceiveMessage", **{"MessageAttributeName.1": "All"})
    message = received.find(".//{*}Message")
    assert message.findtext("{*}MessageId") == sent.findtext(
        ".//{*}SendMessageBatchResultEntry/{*}MessageId"
    )
    assert message.findtext("{*}Body") == body
    assert message.findtext("{*}MessageAttribute/{*}Value/{*}BinaryValue") == "/w=="


def test_a_compacted_topic_refuses_a_message_without_a_group(make, native):
    queue = make()
    native.admin().alter_topic(queue.stored, config={"cleanup.policy": "compact"})
    for delay_s in (0, 5):
        with pytest.raises(ClientError, match=r"InvalidParameterValue.*has no key.*is compacted"):
            queue.send("a", DelaySeconds=delay_s)
    assert list(native.read(queue.stored)) == []
