"""The management API answers as RabbitMQ's does. RabbitMQ's counts lag, so the tests wait for them."""

import time
import uuid
from base64 import b64encode
from urllib.parse import quote

import httpx
import pika
import pytest

from tests.amqp.brokers import RABBITMQ, running_with_management
from tests.support.brokers import STREAMLOG, WAIT_S
from tests.support.patience import deadline

GET = {"count": 5, "ackmode": "ack_requeue_false", "encoding": "auto"}
DURABLE = {"durable": True}
ALL = {"configure": ".*", "write": ".*", "read": ".*"}


class Api:
    """A client with a virtual host of its own, for which `~` stands in a path."""

    def __init__(self, http):
        self.http = http
        self.vhost = f"shop/{uuid.uuid4().hex[:8]} x"

    def request(self, method, path, body=None):
        path = path.replace("/~", f"/{quote(self.vhost, safe='')}", 1)
        return self.http.request(method, path, json=body)

    def status(self, method, path, body=None):
        return self.request(method, path, body).status_code

    def call(self, method, path, body=None):
        response = self.request(method, path, body)
        assert response.is_success, response.text
        return response.json() if response.content else None

    def get(self, path):
        return self.call("GET", path)

    def publish(self, key, payload="", exchange="amq.default", encoding="string", **properties):
        message = {"routing_key": key, "payload": payload, "payload_encoding": encoding}
        path = f"/exchanges/~/{exchange}/publish"
        return self.request("POST", path, message | {"properties": properties})

    def take(self, queue, **options):
        return self.call("POST", f"/queues/~/{queue}/get", GET | options)


@pytest.fixture(
    scope="module", params=[pytest.param(RABBITMQ, marks=pytest.mark.exhaustive), STREAMLOG]
)
def broker(request, tmp_path_factory):
    with running_with_management(request.param, tmp_path_factory.mktemp(request.param)) as started:
        yield started


@pytest.fixture
def api(broker):
    url, login = f"{broker.management_url}/api", ("guest", "guest")
    with httpx.Client(base_url=url, auth=login, timeout=WAIT_S, trust_env=False) as http:
        api = Api(http)
        assert api.status("PUT", "/vhosts/~", {}) == 201
        yield api
        api.request("DELETE", "/vhosts/~")


@pytest.fixture
def connection(broker, api):
    parameters = pika.URLParameters(f"{broker.urls[1]}/{quote(api.vhost, safe='')}")
    parameters.client_properties = {"connection_name": api.vhost}
    opened = pika.BlockingConnection(parameters)
    yield opened
    if opened.is_open:
        opened.close()


def until(find):
    in_time = deadline()
    while not (found := find()):
        in_time()
        time.sleep(0.1)
    return found


def has(item, **members):
    return {name: item.get(name) for name in members} == members


def test_the_cluster_describes_itself(api):
    overview = api.get("/overview")
    assert overview["rabbitmq_version"].startswith("4.")
    assert overview["cluster_name"] == api.get("/cluster-name")["name"]
    assert {"queues", "exchanges", "connections", "channels"} <= overview["object_totals"].keys()
    node = api.get(f"/nodes/{overview['node']}")
    assert node["running"]
    assert node["name"] in [each["name"] for each in api.get("/nodes")]
    assert has(api.get("/whoami"), name="guest", tags=["administrator"])
    for check in ("alarms", "local-alarms", "virtual-hosts", "is-in-service"):
        assert api.get(f"/health/checks/{check}") == {"status": "ok"}


def test_what_does_not_exist_is_not_found(api):
    for path in (
        *("/vhosts/none", "/queues/none", "/queues/~/none", "/exchanges/~/none", "/users/none"),
        *("/connections/none", "/policies/~/none", "/nonsense"),
    ):
        response = api.request("GET", path)
        assert (response.status_code, response.json()["error"]) == (404, "Object Not Found"), path
    for path in ("/vhosts/none", "/queues/~/none", "/exchanges/~/none", "/users/none"):
        assert api.status("DELETE", path) == 404, path
    assert api.status("PUT", "/queues/none/jobs", {}) == 404
    assert api.publish("key", exchange="none").status_code == 404
    assert api.status("POST", "/queues/~/none/get", GET) == 404
    assert api.status("POST", "/overview", {}) == 405


def test_a_virtual_host_is_created_once_and_deleted(api):
    assert api.status("PUT", "/vhosts/~", {}) == 204
    assert api.get("/vhosts/~")["name"] == api.vhost
    assert {"/", api.vhost} <= {each["name"] for each in api.get("/vhosts")}
    assert api.get("/policies/~") == []
    assert [api.status("DELETE", "/vhosts/~") for _ in range(2)] == [204, 404]


def test_an_exchange_is_declared_compared_and_deleted(api):
    path, body = "/exchanges/~/a%2Fb", {"type": "topic", "arguments": {"alternate-exchange": "x"}}
    assert [api.status("PUT", path, body) for _ in range(2)] == [201, 204]
    assert has(api.get(path), name="a/b", vhost=api.vhost, durable=False, internal=False, **body)
    assert has(api.get("/exchanges/~/amq.default"), name="", type="direct")
    assert {"", "amq.topic", "a/b"} <= {each["name"] for each in api.get("/exchanges/~")}
    conflict = api.request("PUT", path, body | {"type": "fanout"})
    assert (conflict.status_code, conflict.json()["error"]) == (400, "bad_request")
    assert "nequivalent arg 'type'" in conflict.json()["reason"]
    for wrong in ({"type": "nonsense"}, {"type": "topic", "durable": "maybe"}):
        assert api.status("PUT", "/exchanges/~/other", wrong) == 400, wrong
    assert [api.status("DELETE", path) for _ in range(2)] == [204, 404]
    api.call("PUT", path, {})
    assert api.get(path)["type"] == "direct"


def test_a_queue_has_counts_and_consumers(api, connection):
    body = {"durable": "true", "arguments": {"x-max-length": 9}}
    assert [api.status("PUT", "/queues/~/jobs", body) for _ in range(2)] == [201, 204]
    assert api.status("PUT", "/queues/~/jobs", DURABLE | {"arguments": {"x-max-length": 8}}) == 400
    assert (
        api.status("PUT", "/queues/~/bad", DURABLE | {"arguments": {"x-message-ttl": "soon"}})
        == 400
    )
    for _ in range(3):
        assert api.publish("jobs").json() == {"routed": True}
    channel = connection.channel()
    channel.basic_qos(prefetch_count=1)
    tag = channel.basic_consume("jobs", lambda *_: None)
    counts = {"messages": 3, "messages_ready": 2, "messages_unacknowledged": 1, "consumers": 1}
    until(lambda: has(api.get("/queues/~")[0], **counts))
    assert has(api.get("/queues/~/jobs"), type="classic", state="running", exclusive=False)
    (consumer,) = until(lambda: api.get("/queues/~/jobs")["consumer_details"])
    queue = {"name": "jobs", "vhost": api.vhost}
    assert has(consumer, consumer_tag=tag, prefetch_count=1, ack_required=True, queue=queue)
    assert [each["consumer_tag"] for each in api.get("/consumers/~")] == [tag]
    for condition in ("if-unused", "if-empty"):
        assert api.status("DELETE", f"/queues/~/jobs?{condition}=true") == 400
    assert api.status("DELETE", "/queues/~/jobs/contents") == 204
    assert api.take("jobs") == []
    assert api.status("DELETE", "/queues/~/jobs") == 204


def test_a_list_is_filtered_sorted_and_paged(api):
    for name in ("a1", "a2", "A3", "b"):
        api.call("PUT", f"/queues/~/{name}", DURABLE)
    page = api.get("/queues/~?page=2&page_size=2&name=a&sort=name&sort_reverse=true&columns=name")
    assert has(page, filtered_count=3, item_count=1, page_count=2, total_count=4, page_size=2)
    assert list(page["items"][0]) == ["name"]
    page = api.get("/queues/~?page=1&name=%5Ea%5B23%5D%24&use_regex=true")
    assert {each["name"] for each in page["items"]} == {"a2", "A3"}
    assert api.get("/queues/~?page=1&name=none")["items"] == []
    for query in ("page=9", "page=0", "page=x", "page=1&page_size=501"):
        assert api.status("GET", f"/queues/~?{query}") == 400, query


@pytest.mark.parametrize(
    ("key", "arguments"),
    [("", {}), ("a.#", {}), ("a b/~%41+", {}), ("", {"n": 1}), ("k", {"n": 1})],
)
@pytest.mark.parametrize("kind", ["queue", "exchange"])
def test_a_binding_is_found_and_deleted_by_its_location(api, kind, key, arguments):
    api.call("PUT", f"/{kind}s/~/end", {"type": "fanout"} if kind == "exchange" else DURABLE)
    between = f"/bindings/~/e/amq.topic/{kind[0]}/end"
    api.call("POST", between, {"routing_key": "other"})
    created = api.request("POST", between, {"routing_key": key, "arguments": arguments})
    assert created.status_code == 201
    location = f"{between}/{created.headers['location'].rpartition('/')[2]}"
    binding = api.get(location)
    ends = {"source": "amq.topic", "destination": "end", "destination_type": kind}
    assert has(binding, routing_key=key, arguments=arguments, **ends)
    to_end = (
        "/queues/~/end/bindings" if kind == "queue" else "/exchanges/~/end/bindings/destination"
    )
    for path in (between, to_end, "/bindings/~", "/exchanges/~/amq.topic/bindings/source"):
        assert binding in api.get(path), path
    named = f"{between}/{quote(binding['properties_key'], safe='')}"
    assert [api.status("DELETE", named), api.status("GET", location)] == [204, 404]
    assert [each["routing_key"] for each in api.get(between)] == ["other"]


def test_every_queue_has_a_binding_from_the_default_exchange(api):
    api.call("PUT", "/queues/~/jobs", DURABLE)
    (binding,) = api.get("/queues/~/jobs/bindings")
    assert has(binding, source="", routing_key="jobs", properties_key="jobs")
    assert api.get("/bindings/~") == [binding]


def test_a_published_message_reaches_a_client_and_back(api, connection):
    api.call("PUT", "/queues/~/jobs", DURABLE)
    headers = {"text": "ü", "number": 7, "list": [1, "a"], "table": {"flag": True}}
    properties = {"headers": headers, "content_type": "text/plain", "delivery_mode": 2}
    assert api.publish("nowhere").json() == {"routed": False}
    assert api.publish("jobs", "grüß", unknown=1, **properties).json() == {"routed": True}
    channel = connection.channel()
    _, received, body = channel.basic_get("jobs", auto_ack=True)
    assert body.decode() == "grüß"
    assert has(vars(received), **properties)
    channel.confirm_delivery()
    channel.basic_publish("", "jobs", b"\xff\0abc", received)
    (message,) = api.take("jobs", truncate=2)
    payload = {"payload": b64encode(b"\xff\0").decode(), "payload_encoding": "base64"}
    assert has(message, payload_bytes=5, exchange="", routing_key="jobs", **payload)
    assert message["properties"] == properties


def test_messages_are_requeued_removed_or_dead_lettered(api):
    dead_lettering = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    api.call("PUT", "/queues/~/jobs", DURABLE | {"arguments": dead_lettering})
    api.call("PUT", "/queues/~/dead", DURABLE)
    for payload in "abc":
        api.publish("jobs", b64encode(payload.encode()).decode(), encoding="base64")
    for is_repeated in (False, True):
        messages = api.take("jobs", ackmode="ack_requeue_true")
        assert [(m["payload"], m["message_count"], m["redelivered"]) for m in messages] == [
            (payload, left, is_repeated) for payload, left in zip("abc", (2, 1, 0), strict=True)
        ]
    assert api.take("jobs", count=1)[0]["payload"] == "a"
    assert api.take("jobs", count="1", ackmode="reject_requeue_false")[0]["payload"] == "b"
    (dead,) = until(lambda: api.take("dead"))
    assert dead["properties"]["headers"]["x-death"][0]["reason"] == "rejected"
    assert api.status("POST", "/queues/~/jobs/get", {"count": 1}) == 400
    assert [message["payload"] for message in api.take("jobs")] == ["c"]


def test_a_refused_message_is_an_error(api):
    limit = {"x-max-length": 1, "x-overflow": "reject-publish"}
    api.call("PUT", "/queues/~/jobs", DURABLE | {"arguments": limit})
    assert [api.publish("jobs", payload).status_code for payload in "ab"] == [200, 400]
    assert api.status("POST", "/exchanges/~/amq.default/publish", {"payload": "c"}) == 400
    assert [message["payload"] for message in api.take("jobs")] == ["a"]


def test_a_connection_is_listed_and_closed(api, connection):
    connection.channel()

    def find():
        connections = api.get("/vhosts/~/connections")
        return [each for each in connections if has(each, user_provided_name=api.vhost, channels=1)]

    (listed,) = until(find)
    assert listed["name"] in [each["name"] for each in api.get("/connections/username/guest")]
    assert has(listed, user="guest", protocol="AMQP 0-9-1", state="running", peer_host="127.0.0.1")
    assert api.status("DELETE", f"/connections/{quote(listed['name'])}") == 204
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="320"):
        connection.sleep(WAIT_S)


def test_a_user_has_tags_and_permissions(api):
    user = f"/users/{(name := uuid.uuid4().hex)}"
    assert api.status("PUT", user, {"password": "a long password"}) == 400
    assert api.status("PUT", user, {"password": "a long password", "tags": "monitoring,x"}) == 201
    assert has(api.get(user), name=name, tags=["monitoring", "x"])
    assert api.status("PUT", user, {"password": "another password", "tags": ["management"]}) == 204
    assert {"name": name, "tags": ["management"]} in api.get("/users?columns=name,tags")
    path = f"/permissions/~/{name}"
    assert api.status("GET", path) == 404
    assert name in [each["name"] for each in api.get("/users/without-permissions")]
    narrow = {"configure": "^$", "write": r"^amq\.default$|^billing\..*", "read": "^a b$|^jobs$"}
    for patterns, status in ((ALL, 201), (narrow, 204)):
        assert api.status("PUT", path, patterns) == status
        assert api.get(path) == {"user": name, "vhost": api.vhost, **patterns}
    for listing in ("/permissions", "/vhosts/~/permissions", f"{user}/permissions"):
        assert api.get(path) in api.get(listing)
    assert api.status("PUT", path, ALL | {"read": "("}) == 400
    assert [api.status("DELETE", path), api.status("GET", path)] == [204, 404]
    assert [api.status("DELETE", user), api.status("GET", user)] == [204, 404]
    api.call("PUT", user, {"password": "a long password", "tags": ""})
    api.call("POST", "/users/bulk-delete", {"users": [name, "none"]})
    assert api.status("GET", user) == 404


def test_exported_definitions_restore_a_virtual_host(api):
    api.call("PUT", "/exchanges/~/events", {"type": "topic"})
    api.call("PUT", "/queues/~/jobs", DURABLE | {"arguments": {"x-queue-type": "quorum"}})
    api.call("POST", "/bindings/~/e/events/q/jobs", {"routing_key": "job.#"})
    definitions = api.get("/definitions/~")
    assert [len(definitions[name]) for name in ("exchanges", "queues", "bindings")] == [1, 1, 1]
    assert api.vhost in [queue["vhost"] for queue in api.get("/definitions")["queues"]]
    api.call("DELETE", "/vhosts/~")
    api.call("PUT", "/vhosts/~", {})
    assert [api.status("POST", "/definitions/~", definitions) for _ in range(2)] == [204, 204]
    assert api.publish("job.mail", exchange="events").json() == {"routed": True}
    as_json = {"Content-Type": "application/json"}
    assert api.http.post("/definitions", content="{", headers=as_json).status_code == 400
