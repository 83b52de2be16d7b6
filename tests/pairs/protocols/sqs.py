"""Sends and receives with boto3, through the SQS gateway."""

from contextlib import closing, contextmanager

from tests.pairs.message import Message, bind_topics, first
from tests.support.processes.sqs_gateway import gateway


@contextmanager
def connect(cluster, client):
    def send(message):
        attributes = {
            name: {"DataType": "String", "StringValue": value}
            for name, value in message.record_headers.items()
        }
        aws.send_message(
            QueueUrl=source,
            MessageGroupId=message.key,
            MessageBody=message.body.decode(),
            MessageAttributes=attributes,
        )

    def receive():
        wanted = {"MessageAttributeNames": ["All"], "AttributeNames": ["All"], "WaitTimeSeconds": 5}
        got = first(lambda: aws.receive_message(QueueUrl=destination, **wanted).get("Messages"))
        aws.delete_message(QueueUrl=destination, ReceiptHandle=got["ReceiptHandle"])
        pairs = [
            (k, v.get("BinaryValue") or v["StringValue"].encode())
            for k, v in got.get("MessageAttributes", {}).items()
        ]
        return Message.of_record(
            got["Attributes"]["MessageGroupId"].encode(), got["Body"].encode(), pairs
        )

    with (
        gateway(cluster.bootstrap, "--no-signatures") as process,
        closing(process.client("sqs")) as aws,
    ):
        source, destination = (
            aws.create_queue(QueueName=name)["QueueUrl"] for name in ("pairs-in", "pairs-out")
        )
        bind_topics(client, "sqs.pairs", create=False)
        yield send, receive
