"""A gateway with signatures and HTTPS before a real closed node: rights are the node's."""

import asyncio
import subprocess
from contextlib import ExitStack, closing, contextmanager

import grpc
import pytest
from botocore.exceptions import ClientError

from streamlog.client import Acl, Operation, Quota, ResourceType
from streamlog.client.sync import Admin
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.cli_shell import TIMEOUT_S
from tests.support.processes.forked_commands import COMMAND
from tests.support.processes.node_processes import until
from tests.support.processes.sqs_gateway import gateway

TOPIC, GROUP = ResourceType.TOPIC, ResourceType.GROUP


class Site:
    def __init__(self, node, admin, stack):
        self.node, self.admin, self._stack = node, admin, stack
        self.file = node.certs.parent / "sqs.keys"
        self.file.touch(0o600)
        admin.create_user("owner", None)
        topic = "CREATE", "READ", "WRITE", "ALTER_CONFIGS", "DELETE"
        rights = (
            (Operation.DELETE, GROUP),
            (Operation.READ, GROUP),
            *((Operation[o], TOPIC) for o in topic),
        )
        admin.alter_access(
            put=[Acl("User:owner", *r, p, True) for r in rights for p in ("sqs.", "sns.")]
        )
        self.owner_key = owner = self.key("owner")
        own = node.certs / "node-1"
        https = "--https-cert-file", own / "server.crt", "--https-key-file", own / "server.key"
        options = "--ca-file", node.ca_file, "--keys-file", self.file, *https
        self.gateway = stack.enter_context(gateway(node.bootstrap, *options))
        self.sqs, self.sns = (self.client(owner, service) for service in ("sqs", "sns"))

    @contextmanager
    def another_gateway(self):
        """Yield the owner's SNS client at a new gateway with the same keys file."""
        options = "--ca-file", self.node.ca_file, "--keys-file", self.file
        with (
            gateway(self.node.bootstrap, *options) as second,
            closing(second.client("sns", self.owner_key[4:20], self.owner_key)) as client,
        ):
            yield client

    def key(self, user):
        token = self.admin.create_api_key(user).token
        with self.file.open("a") as file:
            print(token, "# of", user, file=file)
        return token

    def client(self, token, service="sqs", secret=None):
        made = self.gateway.client(
            service, token[4:20], secret or token, verify=str(self.node.ca_file)
        )
        return self._stack.enter_context(closing(made))

    def user(self, name, *rights, service="sqs"):
        self.admin.create_user(name, None)
        self.admin.alter_access(put=[Acl(f"User:{name}", *each) for each in rights])
        token = self.key(name)
        sts = self.client(token, "sts")
        until(lambda: not code(sts.get_caller_identity), "the file is read")
        return self.client(token, service), token


def code(call, **given):
    try:
        call(**given)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    node = LocalCluster(tmp_path_factory.mktemp("closed"), 1, secure=True)
    with ExitStack() as stack:
        stack.callback(node.kill_all)
        asyncio.run(node.start())
        yield Site(node, stack.enter_context(Admin(node.bootstrap, security=node.security)), stack)


def sender(name):
    return (Operation.DESCRIBE, GROUP, name), (Operation.WRITE, TOPIC, name)


def test_a_key_has_the_rights_of_its_user(site):
    url = site.sqs.create_queue(QueueName="jobs")["QueueUrl"]
    assert url == f"{site.gateway.url}/123456789012/jobs"
    site.sqs.create_queue(QueueName="private")
    shop, _ = site.user("shop", *sender("sqs.jobs"))
    worker, _ = site.user(
        "worker", (Operation.READ, GROUP, "sqs.jobs"), (Operation.READ, TOPIC, "sqs.jobs")
    )
    shop.send_message(QueueUrl=url, MessageBody="x")
    assert shop.list_queues()["QueueUrls"] == [url]
    assert {
        code(shop.receive_message, QueueUrl=url),
        code(shop.purge_queue, QueueUrl=url),
        code(shop.delete_queue, QueueUrl=url),
        code(shop.send_message, QueueUrl="private", MessageBody="x"),
        code(shop.create_queue, QueueName="another"),
        code(worker.send_message, QueueUrl=url, MessageBody="x"),
        code(worker.send_message, QueueUrl=url, MessageBody="x", DelaySeconds=1),
    } == {"AccessDenied"}
    (message,) = worker.receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"]
    worker.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
    for client in (shop, worker):
        told = client.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
        assert told["ApproximateNumberOfMessagesNotVisible"] == "0"


def test_a_wrong_withdrawn_or_revoked_key_is_refused(site):
    def send(client):
        return code(client.send_message, QueueUrl="guarded", MessageBody="x")

    site.sqs.create_queue(QueueName="guarded")
    withdrawn, token = site.user("withdrawn", *sender("sqs.guarded"))
    revoked, other = site.user("revoked", *sender("sqs.guarded"))
    assert send(withdrawn) is send(revoked) is None
    assert send(site.client(token, secret=other)) == "SignatureDoesNotMatch"
    site.admin.alter_access(
        remove=[k for k in site.admin.describe_access() if other[4:20] in str(k)]
    )
    assert send(revoked) == "InvalidClientTokenId"
    site.file.write_text(site.file.read_text().replace(token, ""))
    until(lambda: send(withdrawn) == "InvalidClientTokenId", "the file is read")


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("", "give --keys-file FILE or"),
        ("--no-signatures --bind 0.0.0.0:0", "add --insecure"),
        ("--no-signatures --ca-file {ca}", "requires a login"),
        ("--keys-file {ca} --ca-file {ca}", "chmod 600"),
        ("--keys-file {keys} --ca-file {ca} --bind 127.0.0.1:{port}", "cannot listen"),
        (
            "--keys-file {keys} --ca-file {ca} --https-cert-file {ca} --https-key-file {keys}",
            "cannot be used",
        ),
    ],
)
def test_it_does_not_start_and_says_why(site, options, words):
    given = options.format(ca=site.node.ca_file, keys=site.file, port=site.gateway.address[1])
    command = [
        *COMMAND,
        "gateway",
        "sqs",
        "-b",
        site.node.bootstrap,
        "--bind",
        "127.0.0.1:0",
        *given.split(),
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode
    assert done.stderr.startswith("error: ")
    assert words in done.stderr


def test_a_user_over_its_quota_extends_and_deletes_its_messages(site):
    url = site.sqs.create_queue(QueueName="slow")["QueueUrl"]
    site.sqs.send_message(QueueUrl=url, MessageBody="x")
    (message,) = site.sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20)["Messages"]
    rights = (Operation.READ, GROUP, "sqs.slow"), (Operation.READ, TOPIC, "sqs.slow")
    worker, token = site.user("slow", *rights)
    site.admin.alter_access(put=[Quota("slow", calls_per_second=1)])
    trust = grpc.ssl_channel_credentials(site.node.ca_file.read_bytes())
    with grpc.secure_channel(site.node.bootstrap, trust) as channel:
        fetch = channel.stream_stream("/streamlog.v1.LogService/Fetch")
        for _ in range(200):  # Each stream adds a second to the user's debt.
            assert not list(fetch(iter(()), metadata=(("authorization", f"Bearer {token}"),)))
    handle = {"QueueUrl": url, "ReceiptHandle": message["ReceiptHandle"]}
    assert code(worker.change_message_visibility, VisibilityTimeout=60, **handle) is None
    entries = [{"Id": "1", "ReceiptHandle": message["ReceiptHandle"]}]
    assert worker.delete_message_batch(QueueUrl=url, Entries=entries)["Successful"]
    assert site.admin.describe_queue("sqs.slow").leased == 0
