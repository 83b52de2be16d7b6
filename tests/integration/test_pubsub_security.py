"""The Pub/Sub gateway in front of a real secured node.

The tests use plain gRPC instead of Google's clients, which would retry and look for credentials.
"""

import asyncio
import json
import signal
import socket
import time
from contextlib import ExitStack, contextmanager
from queue import SimpleQueue
from random import Random
from shutil import copy
from uuid import uuid4

import grpc
import pytest

from streamlog.client import Acl, Operation, Quota, ResourceType
from streamlog.client.sync import Admin
from streamlog.gateways.pubsub.api import pb
from streamlog.tools.certs import directory
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.cli_shell import TIMEOUT_S, Shell
from tests.support.processes.gateway_process import gateway_process
from tests.support.processes.node_processes import until
from tests.support.processes.pubsub_calls import answer, bearer, channel_to, status
from tests.support.processes.pubsub_gateway import gateway

PERMISSIONS = {
    "CreateTopic": "CREATE topic",
    "GetTopic": "DESCRIBE topic",
    "CreateSubscription": "DELETE group, READ topic",
    "GetSubscription": "DESCRIBE group",
    "Publish": "WRITE topic",
    "Pull": "READ group, READ topic",
    "Seek": "DELETE group, READ topic",
    "DeleteSubscription": "DELETE group",
    "DeleteTopic": "DELETE topic",
}


def tls_options(node, certs):
    files = f"--https-cert-file={certs}/server.crt", f"--https-key-file={certs}/server.key"
    return f"--ca-file={node.ca_file}", *files


class Site:
    def __init__(self, node, stack):
        self.node = node
        self.admin = stack.enter_context(Admin(node.bootstrap, security=node.security))
        self.token = self.admin.create_api_key("admin").token
        command = "gateway", "pubsub", "-b", node.bootstrap, "--bind=127.0.0.1:0"
        options = tls_options(node, node.certs / "node-1")
        _, address, self.log = stack.enter_context(
            gateway_process((*command, *options), r"127\.0\.0\.1:\d+")
        )
        self.channel = stack.enter_context(channel_to(address, node.ca_file))


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    node = LocalCluster(tmp_path_factory.mktemp("secured"), 1, secure=True)
    with ExitStack() as stack:
        stack.callback(node.kill_all)
        asyncio.run(node.start())
        yield Site(node, stack)


class User:
    """A new user, who works on a topic and a subscription of the user's own name."""

    def __init__(self, site):
        self.site, self.name = site, f"u{uuid4().hex}"
        site.admin.create_user(self.name, None)
        self.key = site.admin.create_api_key(self.name)
        topic = f"projects/local/topics/{self.name}"
        self.subscription = path = f"projects/local/subscriptions/{self.name}"
        self.requests = {
            "CreateTopic": pb.Topic(name=topic),
            "GetTopic": pb.GetTopicRequest(topic=topic),
            "CreateSubscription": pb.Subscription(name=path, topic=topic),
            "GetSubscription": pb.GetSubscriptionRequest(subscription=path),
            "Publish": pb.PublishRequest(topic=topic, messages=[{"data": b"x"}]),
            "Pull": pb.PullRequest(subscription=path, max_messages=1),
            "Seek": pb.SeekRequest(subscription=path, time={"seconds": 1}),
            "DeleteSubscription": pb.DeleteSubscriptionRequest(subscription=path),
            "DeleteTopic": pb.DeleteTopicRequest(topic=topic),
        }

    def acls(self, method):
        pairs = map(str.split, PERMISSIONS[method].upper().split(","))
        return [
            Acl(f"User:{self.name}", Operation[o], ResourceType[r], self.name) for o, r in pairs
        ]

    def call(self, method):
        return status(self.site.channel, method, self.requests[method], bearer(self.key.token))

    def ask_admin(self, *methods):
        for each in methods:
            answer(self.site.channel, each, self.requests[each], bearer(self.site.token))

    @contextmanager
    def stream(self):
        requests: SimpleQueue[bytes] = SimpleQueue()
        first = {"subscription": self.subscription, "stream_ack_deadline_seconds": 600}
        requests.put(pb.StreamingPullRequest(**first).SerializeToString())
        call = self.site.channel.stream_stream("/google.pubsub.v1.Subscriber/StreamingPull")
        try:
            responses = call(iter(requests.get, b""), TIMEOUT_S, bearer(self.key.token))
            yield map(pb.StreamingPullResponse.FromString, responses)
        finally:
            requests.put(b"")


def test_each_method_needs_exactly_its_permissions(site):
    user = User(site)
    for method in PERMISSIONS:
        site.admin.alter_access(put=user.acls(method))
        for lacking in user.acls(method):
            site.admin.alter_access(remove=[lacking])
            assert user.call(method) == "PERMISSION_DENIED", (method, lacking)
            site.admin.alter_access(put=[lacking])
        assert user.call(method) == "OK", method
        site.admin.alter_access(remove=user.acls(method))
        if method == "CreateSubscription":  # A queue delivers with its owner's permissions.
            user.ask_admin("DeleteSubscription", method)


def test_a_listing_shows_only_what_the_user_may_see(site):
    user, request = User(site), pb.ListTopicsRequest(project="projects/local")
    user.ask_admin("CreateTopic", "CreateSubscription")
    for method in ("ListTopics", "ListSubscriptions"):  # Their requests have the same form.
        assert user.name.encode() in answer(site.channel, method, request, bearer(site.token))
        assert not answer(site.channel, method, request, bearer(user.key.token))


def test_only_a_valid_token_logs_in(site):
    assert status(site.channel, metadata=[("x-goog-api-key", site.token)]) == "OK"
    for token in ("", "ya29.of-google", "two words", site.token[:-4] + "AAAA"):
        assert status(site.channel, metadata=bearer(token)) == "UNAUTHENTICATED"
    site.log.seek(0)
    assert '"login_refused", "address": "127.0.0.1"' in site.log.read()


def test_a_call_without_a_login_is_refused_before_its_request_arrives(site):
    never: SimpleQueue[bytes] = SimpleQueue()
    publish = site.channel.stream_unary("/google.pubsub.v1.Publisher/Publish")
    code = publish.future(iter(never.get, b""), TIMEOUT_S).code()
    never.put(b"")
    assert code.name == "UNAUTHENTICATED"


@pytest.mark.parametrize("code", ["UNAUTHENTICATED", "PERMISSION_DENIED"])
def test_a_stream_gets_no_message_after_its_key_or_permission_is_revoked(site, code):
    user = User(site)
    user.ask_admin("CreateTopic", "CreateSubscription", "Publish")
    site.admin.alter_access(put=(acls := user.acls("Pull")))
    keys = [each for each in site.admin.describe_access() if user.key.key_id in str(each)]
    with user.stream() as responses:
        deliveries = (each for each in responses if each.received_messages)
        next(deliveries)
        site.admin.alter_access(remove=keys if code == "UNAUTHENTICATED" else acls[1:])
        user.ask_admin("Publish")
        with pytest.raises(grpc.RpcError, match=code):
            next(deliveries)
    assert user.call("Pull") == code


def test_publishing_resumes_when_the_permission_returns(site):
    user = User(site)
    user.ask_admin("CreateTopic")
    for change, code in (("put", "OK"), ("remove", "PERMISSION_DENIED"), ("put", "OK")):
        site.admin.alter_access(**{change: user.acls("Publish")})
        assert user.call("Publish") == code


def test_the_callers_quota_slows_publishing_down(site):
    user = User(site)
    user.ask_admin("CreateTopic")
    site.admin.alter_access(put=[*user.acls("Publish"), Quota(user.name, 10_000)])
    user.requests["Publish"].messages[0].data = Random(0).randbytes(10_000)
    began_s = time.monotonic()
    assert {user.call("Publish") for _ in range(4)} == {"OK"}
    assert time.monotonic() - began_s > 1.5


def test_the_audit_log_names_the_caller(site):
    user = User(site)
    site.admin.alter_access(put=user.acls("CreateTopic"))
    assert [user.call("CreateTopic"), user.call("Publish")] == ["OK", "PERMISSION_DENIED"]

    def events():
        lines = map(json.loads, site.node.audit_file_of(1).read_text().split("\n")[:-1])
        return {each["event"] for each in lines if each.get("principal") == f"User:{user.name}"}

    until(lambda: events() >= {"change", "access_denied"}, "both events")


@pytest.mark.parametrize(("shares", "code"), [(True, "OK"), (False, "UNAUTHENTICATED")])
def test_without_tls_only_the_shared_token_is_used(site, tmp_path, monkeypatch, shares, code):
    (file := tmp_path / "token").touch(0o600)
    file.write_text(site.token)
    monkeypatch.setenv("STREAMLOG_TOKEN_FILE", str(file))
    options = [f"--ca-file={site.node.ca_file}", *[f"--shared-token-file={file}"] * shares]
    with gateway(site.node.bootstrap, *options) as plain, channel_to(plain.address) as channel:
        assert status(channel, metadata=bearer(site.token)) == code


def test_a_new_certificate_is_served_without_a_restart(site, tmp_path):
    directory.init(certs := tmp_path / "certs", {1: ("127.0.0.1",)}, [])
    with gateway(site.node.bootstrap, *tls_options(site.node, certs / "node-1")) as served:

        def is_trusted():
            with channel_to(served.address, site.node.ca_file) as channel:
                return status(channel, metadata=bearer(site.token)) == "OK"

        assert not is_trusted()
        for name in ("node-1/server.crt", "node-1/server.key"):
            copy(site.node.certs / name, certs / name)
        served.process.send_signal(signal.SIGHUP)
        until(is_trusted, "the new certificate")


def test_unsafe_and_mistaken_options_are_refused(site, tmp_path):
    ca, *files = tls_options(site.node, site.node.certs / "node-1")
    shell = Shell(site.node.bootstrap, tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]  # So nothing is served even if a check is missing.
        for options, advice in (
            ([], "already in use"),
            ([f"--bind=0.0.0.0:{port}"], "cannot log in without TLS"),
            (["--project=projects/shop"], "not the id of a project"),
            (files, "needs a secured cluster"),
            ([ca, *files, "--shared-token-file=x"], "leave out"),
            ([ca, f"--shared-token-file={tmp_path}/missing"], "--shared-token-file"),
        ):
            assert (
                advice
                in shell.run("gateway", "pubsub", f"--bind=127.0.0.1:{port}", *options).stderr
            )
