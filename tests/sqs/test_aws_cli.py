"""The AWS CLI. Debian 12's is old enough to speak the query protocol to SQS."""

import json
import os
import shlex
import subprocess

import pytest

from benchmarks.peers.peer import require
from tests.support.processes.cli_shell import TIMEOUT_S

AWS = os.environ.get("AWS_CLI", "/usr/bin/aws")


@pytest.fixture
def aws(variables):
    require(AWS, "awscli")

    def run(line, error=None, **changed):
        command = [AWS, "--endpoint-url", variables["AWS_ENDPOINT_URL"], *shlex.split(line)]
        done = subprocess.run(
            command,
            env=variables | changed,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert f"({error})" in done.stderr if error else not done.returncode, done.stderr
        return json.loads(done.stdout or "{}")

    return run


def test_a_queue_from_its_creation_to_its_end(aws):
    url = aws("sqs create-queue --queue-name cli --attributes VisibilityTimeout=600 --tags a=1,b=")[
        "QueueUrl"
    ]
    at = f"--queue-url {url}"
    assert aws("sqs list-queues --queue-name-prefix cli")["QueueUrls"] == [url]
    aws(f"sqs untag-queue {at} --tag-keys a")
    assert aws(f"sqs list-queue-tags {at}")["Tags"] == {"b": ""}
    attributes = {
        "n": {"DataType": "Number", "StringValue": "1"},
        "b": {"DataType": "Binary", "BinaryValue": "/w=="},
    }
    entries = [
        {"Id": "good", "MessageBody": "<é>\r\n+&", "MessageAttributes": attributes},
        {"Id": "bad", "MessageBody": "x", "DelaySeconds": 901},
    ]
    sent = aws(f"sqs send-message-batch {at} --entries '{json.dumps(entries)}'")
    assert [(each["Id"], each["SenderFault"]) for each in sent["Failed"]] == [("bad", True)]
    (message,) = aws(
        f"sqs receive-message {at} --attribute-names All --message-attribute-names All"
    )["Messages"]
    assert (message["Body"], message["MessageAttributes"]) == ("<é>\r\n+&", attributes)
    assert message["MessageId"] == sent["Successful"][0]["MessageId"]
    assert message["Attributes"]["ApproximateReceiveCount"] == "1"
    entry = f"Id=x,ReceiptHandle={message['ReceiptHandle']}"
    changed = aws(f"sqs change-message-visibility-batch {at} --entries {entry},VisibilityTimeout=9")
    assert (
        changed["Successful"]
        == aws(f"sqs delete-message-batch {at} --entries {entry}")["Successful"]
        == [{"Id": "x"}]
    )
    aws(f"sqs add-permission {at} --label l --aws-account-ids 111111111111 --actions SendMessage")
    told = aws(f"sqs get-queue-attributes {at} --attribute-names All")["Attributes"]
    assert (told["VisibilityTimeout"], told["ApproximateNumberOfMessagesNotVisible"]) == (
        "600",
        "0",
    )
    assert "SQS:SendMessage" in told["Policy"]
    aws(f"sqs delete-queue {at}", "SignatureDoesNotMatch", AWS_SECRET_ACCESS_KEY="wrong")
    aws(f"sqs delete-queue {at}")
    aws(f"sqs purge-queue {at}", "AWS.SimpleQueueService.NonExistentQueue")


def test_a_topic_delivers_to_a_queue(aws):
    topic = aws("sns create-topic --name events")["TopicArn"]
    url = aws("sqs create-queue --queue-name inbox")["QueueUrl"]
    inbox = "arn:aws:sqs:us-east-1:123456789012:inbox"
    aws(f"sns subscribe --topic-arn {topic} --protocol sqs --notification-endpoint {inbox}")
    aws(f"sns publish --topic-arn {topic} --message hello")
    (message,) = aws(f"sqs receive-message --queue-url {url} --wait-time-seconds 20")["Messages"]
    assert json.loads(message["Body"])["Message"] == "hello"
