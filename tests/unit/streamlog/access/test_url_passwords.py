"""A node repeats no password of a URL: not in the audit log, in an error or in a queue's labels."""

import json

import pytest

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.topic import TopicConfig

URL = "https://hook:hunter2@hooks.example/orders"
LONG_URL = f"https://hook:{'hunter2' * 500}@hooks.example/"
"""Whatever shortens this URL cuts it before the "@"."""


def create_queue(world, token, labels):
    definition = {"bindings": [{"topic": "a"}], "labels": labels}
    assert world.outcome("CreateQueue", token, queue="q", definition=definition) == "OK"


def test_the_audit_log_has_no_password_of_a_change_or_a_refusal(world):
    world.topic("a")
    create_queue(
        world, world.user("ann", "ALL topic a", "ALL group q"), {URL: URL, "long": LONG_URL}
    )
    assert world.outcome("DeleteGroup", world.user("bob"), group=URL) == "PERMISSION_DENIED"
    world.outcome("DeleteGroup", world.user("eve"), group=LONG_URL)
    written = json.dumps(world.audit)
    assert "https://[redacted]@hooks.example/orders" in written
    assert "hunter2" not in written


def test_only_those_who_may_change_a_queue_see_the_passwords_in_its_labels(world):
    world.topic("a")
    owner = world.user("ann", "ALL topic a", "ALL group q")
    policy = {"subscription.1.FilterPolicy": '{"link": ["https://example.com/?key=1"]}'}
    create_queue(world, owner, {"hook": URL, URL: "named", **policy})

    def labels(token):
        return dict(world.call("DescribeQueue", token, queue="q").queue.definition.labels)

    assert labels(owner) == {"hook": URL, URL: "named", **policy}
    hidden = "https://[redacted]@hooks.example/orders"
    for name, right in (("bob", "DESCRIBE group q"), ("eve", "READ group q")):
        assert labels(world.user(name, right)) == {"hook": hidden, hidden: "named", **policy}
    assert world.events("access_denied") == []


@pytest.mark.parametrize("url", [URL, LONG_URL], ids=["short", "long"])
def test_an_error_that_quotes_a_value_has_no_password(url):
    for settings in ({"retention.ms": url}, {URL: "1"}):
        with pytest.raises(StreamlogError) as refusal:
            TopicConfig.from_overrides(settings)
        assert "hunter2" not in f"{refusal.value} {dict(refusal.value.metadata)}"


def test_a_label_that_is_named_like_a_secret_is_hidden(world):
    world.topic("a")
    secret = dict.fromkeys(["password", "DB_PASS", "apiKey", "slack.token"], "hunter2")
    plain = {"bypass": "yes", "password.file": "/run/p", "key": "id", "token.count": "3"}
    of_gateway = {"tag.token": "t", "attribute.Secret": "s", "owner.ab": "1 p User:a@example.com"}
    owner = world.user("ann", "ALL topic a", "ALL group q")
    create_queue(world, owner, secret | plain | of_gateway)

    def labels(token):
        return dict(world.call("DescribeQueue", token, queue="q").queue.definition.labels)

    assert labels(owner) == secret | plain | of_gateway
    hidden = dict.fromkeys(secret, "[redacted]")
    assert labels(world.user("bob", "DESCRIBE group q")) == hidden | plain | of_gateway
    assert "hunter2" not in json.dumps(world.audit)
    assert "/run/p" in json.dumps(world.audit)
