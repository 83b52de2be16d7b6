"""RabbitMQ's management API in front of a secured node. `tests/amqp` compares it with RabbitMQ."""

import asyncio
import re
from itertools import count
from pathlib import Path

import httpx
import pytest

from streamlog.client import Acl, Operation, ResourceType, RoleMember
from streamlog.client.sync import Admin
from streamlog.gateways.rabbitmq.routes import ROUTES
from streamlog.tools.local_cluster import LocalCluster
from tests.amqp.brokers import management_gateway
from tests.support.patience import PATIENCE_S

PAGE = Path(__file__).parents[2] / "docs" / "operators" / "rabbitmq-management.md"
VARIABLES = {"vhost": "secret", "kind": "q", "properties_key": "secret", "node": "streamlog@node-1"}
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
MESSAGE = {"routing_key": "secret", "payload": "", "payload_encoding": "string"}
GET = {"count": 9, "ackmode": "ack_requeue_false", "encoding": "auto"}
BODY = {**ALL, **MESSAGE, **GET, "type": "topic", "tags": "", "users": ["secret"]}
"""This is a valid body for nearly every route."""
PASSWORD = "a long password"


class Gateway:
    def __init__(self, http, admin):
        self.http, self.admin, self._numbers = http, admin, count()
        kinds = ResourceType.TOPIC, ResourceType.EXCHANGE
        self.root = self.user(*((Operation.ALL, kind) for kind in (*kinds, ResourceType.CLUSTER)))

    def user(self, *grants):
        self.admin.create_user(name := f"user-{next(self._numbers)}", PASSWORD)
        if grants:
            self.admin.alter_access(put=[Acl(f"User:{name}", *grant) for grant in grants])
        return name

    def __call__(self, method, path, body=None, user=None):
        login = self.root if user is None else user
        auth = (login, PASSWORD) if login else None
        return self.http.request(method, path, json=body, auth=auth)

    def state(self):
        paths = "definitions", "queues?columns=vhost,name,messages"
        return [self("GET", f"/api/{path}").json() for path in paths]


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    cluster = LocalCluster(tmp_path_factory.mktemp("management"), 1, secure=True)
    try:
        asyncio.run(cluster.start())
        with (
            Admin(cluster.bootstrap, security=cluster.security) as admin,
            management_gateway(cluster.bootstrap, f"--ca-file={cluster.ca_file}") as url,
            httpx.Client(base_url=url, timeout=PATIENCE_S, trust_env=False) as http,
        ):
            admin.create_user("secret", PASSWORD)
            admin.create_virtual_host("secret")
            admin.declare_exchange("secret", "topic", vhost="secret")
            admin.declare_messaging_queue("secret", vhost="secret")
            admin.declare_binding("secret", "secret", vhost="secret", key="secret")
            assert admin.publish_message("secret", "secret", b"secret", vhost="secret")
            yield Gateway(http, admin)
    finally:
        cluster.kill_all()


def test_the_manual_lists_every_path_with_its_methods():
    rows = re.findall(r"^\| (`/.*) \| ([A-Z, ]+) \|$", PAGE.read_text(), re.MULTILINE)
    listed = {path: methods for paths, methods in rows for path in re.findall("`(.+?)`", paths)}
    assert listed == {path: ", ".join(handlers) for path, handlers in ROUTES.items()}


def test_no_route_shows_or_changes_anything_without_a_permission(api):
    nobody = api.user()
    before = api.state()
    for route, handlers in ROUTES.items():
        path = re.sub(r"{(\w+)}", lambda match: VARIABLES.get(match[1], "secret"), route)
        for method in handlers:
            body = BODY | {"type": "topic" if "exchanges" in path else "classic"}
            if "definitions" in path:
                body = {"queues": [{"vhost": "secret", "name": "new"}]}
            for stranger in ("", "unknown"):
                response = api(method, path, body, stranger)
                assert response.status_code == 401, (method, path)
                assert "Basic" in response.headers["www-authenticate"]
            response = api(method, path, body, nobody)
            if response.is_success:
                assert (method, "secret" in response.text) == ("GET", False), path
            else:
                is_hidden = response.status_code == 404
                is_unsupported = (method, path.split("/")[2]) == ("PUT", "policies")
                assert is_hidden or is_unsupported or "may not" in response.text, (
                    method,
                    path,
                    response.text,
                )
    assert api.state() == before


def test_permissions_and_tags_take_effect(api):
    assert api("GET", "/api/permissions/secret/admin").json().items() >= ALL.items()
    user = api.user()
    queue, permission = "/api/queues/secret/app.jobs", f"/api/permissions/secret/{user}"
    patterns = dict.fromkeys(ALL, r"^app\.")
    assert api("PUT", permission, patterns).status_code == 201
    assert api("PUT", queue, {}, user).status_code == 201
    assert api("PUT", "/api/queues/secret/other", {}, user).status_code == 401
    assert [each["name"] for each in api("GET", "/api/queues", user=user).json()] == ["app.jobs"]
    assert [each["name"] for each in api("GET", "/api/vhosts", user=user).json()] == ["secret"]
    assert api("DELETE", permission).status_code == 204
    assert api("POST", f"{queue}/get", GET, user).status_code == 401
    for tags, statuses in (
        ("monitoring", [200, 401]),
        ("administrator", [200, 204]),
        ("", [401] * 2),
    ):
        assert api("PUT", f"/api/users/{user}", {"tags": tags}).status_code == 204
        calls = ("GET", "/api/nodes"), ("PUT", "/api/vhosts/secret")
        assert [api(*call, user=user).status_code for call in calls] == statuses


def test_a_restriction_that_would_not_hold_is_refused(api):
    user = api.user()
    permission = f"/api/permissions/secret/{user}"
    for pattern in ("jobs", "^(?!amq)", "^[ab]$"):
        assert api("PUT", permission, ALL | {"read": pattern}).status_code == 400
    assert api("GET", permission).status_code == 404
    grants = (Operation.READ, ResourceType.TOPIC), (Operation.ALTER, ResourceType.CLUSTER)
    api.admin.alter_access(put=[RoleMember("ops", user), *(Acl("Role:ops", *g) for g in grants)])
    assert api("GET", permission).json()["read"] == ".*"
    for call in (
        ("PUT", permission, ALL | {"read": "^jobs$"}),
        ("DELETE", permission),
        ("PUT", f"/api/users/{user}", {"tags": ""}),
    ):
        assert "because of the ACL 'allow Role:ops" in api(*call).json()["reason"]
    assert api("PUT", permission, ALL).status_code == 201


@pytest.mark.parametrize(
    ("section", "item", "reason"),
    [
        ("queues", {"name": "q", "arguments": {"x-message-ttl": "soon"}}, "x-message-ttl"),
        ("queues", {"name": "q", "arguments": {"x-queue-type": "stream"}}, "Streams"),
        ("queues", {"name": "secret", "auto_delete": True}, "it exists with auto_delete=false"),
        ("queues", {"name": 7}, "must be text"),
        ("bindings", {"source": "secret", "destination": "none"}, "needs the queue 'none'"),
        ("policies", {"name": "p", "pattern": "", "definition": {"max-length": 1}}, "no policies"),
        ("parameters", {"name": "s", "component": "shovel"}, "Shovels"),
    ],
)
def test_definitions_are_checked_whole_before_anything_changes(api, section, item, reason):
    before = api.state()
    definitions = {"exchanges": [{"vhost": "secret", "name": "new", "type": "topic"}]}
    response = api(
        "POST", "/api/definitions", definitions | {section: [item | {"vhost": "secret"}]}
    )
    assert response.status_code == 400
    assert reason in response.json()["reason"]
    assert api.state() == before


def test_bindings_to_and_from_topics_survive_an_export(api):
    api.admin.create_topic("orders", partitions=1)
    api.admin.create_virtual_host("shop")
    api.admin.declare_binding("amq.direct", "orders", vhost="shop", destination_kind="topic")
    ends = {"source_kind": "topic", "destination_kind": "exchange"}
    api.admin.declare_binding("orders", "amq.fanout", vhost="shop", **ends)
    bindings = api.admin.list_bindings(vhost="shop")
    definitions = api("GET", "/api/definitions/shop").json()
    for path in ("amq.direct/q/streamlog.topic.orders", "streamlog.topic.orders/e/amq.fanout"):
        assert api("DELETE", f"/api/bindings/shop/e/{path}/~").status_code == 204
    assert api.admin.list_bindings(vhost="shop") == []
    assert api("POST", "/api/definitions/shop", definitions).status_code == 204
    assert [(b.source, b.source_kind, b.destination_kind) for b in bindings] == [
        (b.source, b.source_kind, b.destination_kind) for b in api.admin.list_bindings(vhost="shop")
    ]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"properties": {"user_id": "admin"}}, "but the user is"),
        ({"properties": {"priority": 256}}, "from 0 to 255"),
        ({"properties": {"expiration": "expired"}}, "nvalid expiration"),
        ({"properties": {"message_id": 7}}, "must be text"),
        ({"properties": {"headers": {"n": 1 << 70}}}, "integers of 64 bits"),
        ({"routing_key": "k" * 256}, "at most 255 bytes"),
        ({"payload": "?", "payload_encoding": "base64"}, "not valid Base64"),
        ({"payload": "x" * ((16 << 20) + 1)}, "the limit is 16,777,216"),
    ],
    ids=range(8),
)
def test_an_invalid_message_is_refused(api, change, reason):
    before = api.state()
    response = api("POST", "/api/exchanges/secret/secret/publish", MESSAGE | change)
    assert response.status_code == 400
    assert reason in response.json()["reason"]
    assert api.state() == before


def test_a_header_that_json_cannot_hold_becomes_text(api):
    api.admin.declare_messaging_queue("numbers")
    api.admin.publish_message("", "numbers", b"", properties={"headers": {"n": float("nan")}})
    (message,) = api("POST", "/api/queues/%2F/numbers/get", GET).json()
    assert message["properties"] == {"headers": {"n": "NaN"}}
