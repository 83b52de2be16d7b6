"""The console of an open node, over HTTP. `tests/console` has what needs a browser."""

from __future__ import annotations

import asyncio
import html
import random
import re
import socket
import subprocess
import sys
import time
from html.parser import HTMLParser

import confluent_kafka
import pytest

from streamlog.client import Client as AsyncClient
from streamlog.client import SchemaDefinition, TopicPartition
from streamlog.client.schemas.cache import SchemaCache
from streamlog.client.sync import Client
from streamlog.tools.console import search
from streamlog.tools.console.application import FORM_BYTES_MAX, PAGES
from streamlog.tools.console.decoding import RecordDecoder
from streamlog.tools.console.sessions import STORED_VALUES_MAX
from streamlog.tools.local_cluster import LocalCluster
from tests.support.console_markup import MARKUP, OTHERS, SHOWN, plant
from tests.support.patience import PATIENCE_S
from tests.support.processes.console_process import COMMAND, Visitor, console, text_of
from tests.support.processes.node_processes import free_addresses, until

ACTIONS = [(path, action) for path, page in PAGES.items() for action in page.actions]


@pytest.fixture(scope="module")
def address(bootstrap):
    with console(bootstrap, "--allow-host=Console.Example") as address:
        yield address


@pytest.fixture(scope="module")
def client(bootstrap):
    with Client(bootstrap) as client:
        yield client


@pytest.fixture
def visitor(address):
    with Visitor(address) as visitor:
        yield visitor


def fill(client, topic, count):
    producer = client.producer()
    for number in range(count):
        headers = {"parity": b"odd" if number % 2 else b"even"}
        key, value = b"k%d." % number, b"v%d." % number
        producer.send_nowait(
            topic, value, key=key, headers=headers, timestamp_ms=number * 1_000 + 1
        )
    producer.flush()


def every_page_of(client, topic):
    """Create a group, a queue and a subject, and return the query with which every page opens."""
    admin = client.admin()
    admin.reset_group_offsets(topic, {(topic, 0): 0}, create=True)
    admin.create_queue(topic, topic=topic)
    admin.declare_messaging_queue(topic)
    schema_id = admin.register_schema(topic, SchemaDefinition('"int"')).schema_id
    return dict.fromkeys(("topic", "group", "queue", "subject"), topic) | {
        "to": "end",
        "id": schema_id,
        "exchange": "amq.topic",
    }


def shown(response) -> list[int]:
    """The numbers of the records of `fill`."""
    return list(map(int, re.findall(r">v(\d+)\.<", response.text)))


def field_in(response, pattern: str) -> str:
    return html.unescape(re.findall(pattern, response.text)[0])


def test_looking_changes_nothing(visitor, client):
    before = client.admin().list_topics()
    assert visitor.open("/queues").status_code == 200
    assert client.admin().list_topics() == before


@pytest.mark.quick
def test_a_topic_is_created_changed_and_deleted(visitor, client):
    admin, settings = client.admin(), "/topic/settings?topic=made"
    refused = visitor.submit("/topics/new", action="create", name="made", partitions="many")
    assert refused.status_code == 400
    assert "partitions is 'many', but must be a whole number, 1 to 10000" in text_of(refused)
    assert 'value="made"' in refused.text, "what was typed stays"
    form = {"name": "made", "partitions": "2", "retention.ms": "12h"}
    assert "made was created" in text_of(visitor.submit("/topics/new", action="create", **form))

    admin.alter_topic(
        "made", config={"segment.ms": "1h"}
    )  # Somebody else, after the page was opened.
    form = {"was:retention.ms": "12h", "retention.ms": "", "was:segment.ms": "", "segment.ms": ""}
    form |= {"was:retention.bytes": "", "retention.bytes": "1 GiB"}
    visitor.submit(settings, action="alter", **form)
    visitor.submit(settings, action="add", partitions="3")
    made = admin.describe_topic("made")
    changed = {each.key: each.value for each in made.config if each.overridden}
    assert changed == {"retention.bytes": str(1 << 30), "segment.ms": "3600000"}
    assert len(made.partitions) == 3

    assert visitor.submit(settings, action="delete", confirm="other").status_code == 400
    assert "was deleted" in text_of(visitor.submit(settings, action="delete", confirm="made"))
    assert visitor.open("/topic", topic="made").status_code == 404


@pytest.mark.quick
def test_only_a_cleaned_topic_shows_how_far_its_replicas_are(visitor, client, topic):
    admin, name = client.admin(), f"{topic}-latest"
    created = admin.create_topic(name, partitions=2, config={"cleanup.policy": "compact"})
    replicas = sum(len(each.replica_node_ids) for each in created.partitions)

    def page():
        return " ".join(text_of(visitor.open("/topic/partitions", topic=name)).split())

    until(lambda: page().count("up to date") == replicas, "the page shows every new replica")
    assert "Compacted below" in page()
    assert "Uncleaned" not in text_of(visitor.open("/topic/partitions", topic=topic))


def test_a_record_is_produced_and_shown_in_each_form(visitor, client, topic):
    form = f"/topic/produce?topic={topic}"
    visitor.submit(form, action="produce", key="k", value='{"a":\r\n1}', headers="h=1=2\r\n")
    visitor.submit(form, action="produce", form="hex", value="00 ff")
    visitor.submit(form, action="produce", form="null", key="k")
    for wrong in ({"form": "hex", "value": "0g"}, {"headers": "h"}, {"partition": "9"}):
        assert visitor.submit(form, action="produce", **wrong).status_code == 400
    records = list(client.read(topic))
    assert [(each.key, each.value, each.headers) for each in records] == [
        (b"k", b'{"a":\n1}', (("h", b"1=2"),)),
        (None, b"\x00\xff", ()),
        (b"k", None, ()),
    ]
    pages = [visitor.open("/record", topic=topic, offset=each.offset) for each in records]
    assert [re.findall(r'value-\S+ value="(\w+)" checked', page.text) for page in pages] == [
        ["json"],
        ["hex"],
        [],
    ]
    value = visitor.open("/record/value", topic=topic, offset=records[1].offset)
    assert (value.content, value.headers["content-type"]) == (b"\0\xff", "application/octet-stream")
    assert "has no record at offset 99" in visitor.read("/record", topic=topic, offset=99)


def test_records_are_found_by_place_key_value_and_header(visitor, client, topic):
    fill(client, topic, 400)
    offset = list(client.read(topic))[7].offset

    def found(**fields):
        return shown(visitor.open("/topic", topic=topic, **fields))

    newest = visitor.open("/topic", topic=topic)
    assert shown(newest) == list(range(399, 349, -1))
    assert found(cursor=field_in(newest, r'cursor=([\w-]+)">Older'))[0] == 349
    assert found(**{"from": "start"}) == list(range(50))
    assert found(**{"from": offset, "partition": 0})[0] == 7
    assert found(**{"from": "1970-01-01T00:01"})[0] == 60
    assert found(**{"from": "-2"}) == [398, 399]
    assert found(key="k3.") == [3]
    assert found(value="v12") == [*range(129, 119, -1), 12]
    assert found(value="v12", header="parity=odd") == [129, 127, 125, 123, 121]
    assert found(header="other") == []
    assert "search again" in visitor.read("/topic", topic=topic, cursor="forgotten")
    assert "is none of start, end" in visitor.read("/topic", topic=topic, **{"from": "noon"})
    assert "0 to 0" in visitor.read("/topic", topic=topic, partition=1)


@pytest.mark.parametrize("newest", [True, False])
@pytest.mark.parametrize(("part", "search_s"), [(b"", 60), (b"7", 60), (b"77", 0)])
async def test_the_pages_of_a_search_show_each_record_once(
    bootstrap, topic, monkeypatch, newest, part, search_s
):
    """Also with timestamps in disorder, partitions of unequal length, and no time to search."""
    monkeypatch.setattr(search, "SEARCH_TIME_LIMIT_S", search_s)
    choose = random.Random(1)
    async with AsyncClient(bootstrap) as client:
        await client.admin().add_partitions(topic, 4)
        producer = client.producer()
        for number in range(700):
            where, when = choose.choice([0, 0, 0, 1, 2]), choose.randint(1, 99)
            producer.send_nowait(topic, b"%d" % number, partition=where, timestamp_ms=when)
        await producer.flush()
        wanted = [(r.partition, r.offset) async for r in client.read(topic) if part in r.value]
        splits = await client.read(topic).splits()
        remaining = {TopicPartition(topic, s.partition): range(s.start, s.end) for s in splits}
        seen, decoder = [], RecordDecoder(SchemaCache(client.admin()))
        while remaining:
            found = await search.search(
                client, decoder, remaining, search.SearchFilter(value=part), newest=newest
            )
            assert len(found.rows) <= search.PAGE_RECORDS
            seen += [(row.partition, row.offset) for row in found.rows]
            remaining = found.remaining
    by_partition = sorted(seen, key=lambda place: place[0], reverse=newest)
    assert by_partition == sorted(wanted, reverse=newest)


def test_the_tail_gives_one_page_however_much_came(visitor, client, topic):
    def poll(before):
        cursor = field_in(before, 'data-cursor="(.*?)"')
        return visitor.open("/topic/tail", topic=topic, cursor=cursor)

    fill(client, topic, 3)
    first = visitor.open("/topic/tail", topic=topic)
    fill(client, topic, 5_000)
    flood = poll(first)
    fill(client, topic, 2)
    assert (shown(first), shown(flood)) == ([], list(range(4_999, 4_949, -1)))
    assert "skipped about 4,950 records" in text_of(flood)
    assert shown(poll(flood)) == [1, 0]


def test_records_are_shown_up_to_an_open_transaction(visitor, client, topic):
    client.producer().send(topic, b"v0.", partition=0)
    with client.producer(transactional_id=topic).transaction() as tx:
        tx.send(topic, b"v1.", partition=0)
        while client.admin().list_offsets([(topic, 0)], "latest")[topic, 0].offset < 2:
            time.sleep(0.01)
        page, tail = (visitor.open(path, topic=topic) for path in ("/topic", "/topic/tail"))
        assert (shown(page), "An open transaction holds" in text_of(page)) == ([0], True)
        assert "from offset 1 on" in visitor.get(f"/record?topic={topic}&offset=1").text
    cursor = field_in(tail, 'data-cursor="(.*?)"')
    assert shown(visitor.open("/topic/tail", topic=topic, cursor=cursor)) == [1]


def test_a_reset_does_what_its_preview_showed(visitor, client, topic):
    admin, topic_partition = client.admin(), (topic, 0)
    fill(client, topic, 10)
    admin.reset_group_offsets(topic, {topic_partition: 0}, create=True)
    end = admin.list_offsets([topic_partition], "latest")[topic_partition].offset
    preview = visitor.open("/group/reset", group=topic, to="end")
    assert admin.group_offsets(topic)[topic_partition].offset == 0
    fill(client, topic, 10)
    offsets = field_in(preview, 'name="offsets" value="(.*?)"')
    visitor.submit(str(preview.url), action="reset", offsets=offsets)
    assert admin.group_offsets(topic)[topic_partition].offset == end
    assert "out of range: offset 999" in visitor.read("/group/reset", group=topic, to=999)
    assert "already at these offsets" in visitor.read("/group/reset", group=topic, to=end)


class Elements(HTMLParser):
    def __init__(self, text: str) -> None:
        super().__init__()
        self.found: list[tuple[str, dict[str, str | None]]] = []
        self.feed(text)

    def handle_starttag(self, tag, attrs):
        self.found.append((tag, dict(attrs)))


def test_markup_stays_text_on_every_page(visitor, client):
    plant(client)
    answers = [visitor.open(path, **fields) for path, fields in SHOWN]
    for answer in answers:
        assert "x-planted" in text_of(answer), answer.url
    answers += [visitor.open(path, **fields) for path, fields in OTHERS if path != "/record/value"]
    typed = dict.fromkeys(("name", "value", "headers", "user", "entry", "role", "id"), MARKUP)
    answers += [
        visitor.submit(f"{path}?topic=planted&queue=planted", action=action, **typed)
        for path, action in [*ACTIONS, ("/login", "")]
    ]
    for answer in answers:
        assert answer.status_code < 500
        assert "script-src 'self'" in answer.headers["content-security-policy"]
        for tag, attributes in Elements(answer.text).found:
            assert tag != "x-planted", answer.url
            assert not any(name.startswith("on") or "<" in name for name in attributes), answer.url


def test_invisible_characters_of_users_are_shown_and_forms_keep_them(visitor, client, topic):
    hidden, escaped = "a\u202eb\u200bc\x1b\nd", r"a\u202eb\u200bc\x1b\nd"
    client.admin().create_queue(topic, topic=topic, labels={f"name {hidden}": f"value {hidden}"})
    page = visitor.read("/queue", queue=topic)
    assert f"name {escaped} value {escaped}" in page
    assert page.isprintable()
    assert escaped in visitor.read("/queues", q=hidden)
    form = {"action": "produce", "value": hidden, "partition": "wrong"}
    assert f"{hidden}</textarea>" in visitor.submit(f"/topic/produce?topic={topic}", **form).text


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "http://elsewhere.example"},
        {"origin": "http://127.0.0.1:1"},
        {"origin": "null"},
        {"sec-fetch-site": "cross-site"},
        {"sec-fetch-site": "same-site"},
    ],
)
def test_a_form_from_another_origin_is_refused_even_with_the_token(visitor, headers):
    form = {"token": visitor.token, "action": "create", "name": "forged"}
    assert visitor.post("/topics/new", data=form, headers=headers).status_code == 403
    assert visitor.open("/topic", topic="forged").status_code == 404


def test_every_form_needs_the_visitors_own_token(address, visitor):
    with Visitor(address) as other:
        for path, action in [*ACTIONS, ("/login", ""), ("/logout", "")]:
            for token in ("", "é", other.token):
                refused = visitor.post(path, data={"token": token, "action": action})
                assert (refused.status_code, "another site" in refused.text) == (403, True), path
    visitor.get("/topics/new", params={"token": visitor.token, "action": "create", "name": "got"})
    assert visitor.open("/topic", topic="got").status_code == 404


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("rebound.example:8080", 421),
        ("127.0.0.1.rebound.example", 421),
        ("localhost.rebound.example", 421),
        ("localhost:8080", 200),
        ("[::1]:8080", 200),
        ("[::1]", 200),
        ("console.example", 200),
    ],
)
def test_a_name_that_was_rebound_to_the_console_gets_nothing(visitor, host, status):
    assert visitor.get("/topics", headers={"host": host}).status_code == status


@pytest.mark.parametrize("strips", [True, False])
def test_under_a_prefix_every_address_has_it(address, client, topic, strips):
    """The proxy names the prefix in a header here. tests/console has nginx and `--public-url`."""
    fill(client, topic, 1)
    fields = every_page_of(client, topic)
    prefix, sent = "/ops/log", "" if strips else "/ops/log"
    with Visitor(address + sent, headers={"x-forwarded-prefix": prefix}) as visitor:
        login = visitor.get("/login")
        assert f"Path={prefix};" in login.headers["set-cookie"]
        visitor.headers["cookie"] = login.headers["set-cookie"].partition(";")[0]
        moved = visitor.get("/schema", params=fields, follow_redirects=False)
        assert moved.headers["location"].startswith(f"{prefix}/subject?")
        for path in [*(PAGES.keys() - {"/schema"}), "/nowhere"]:
            page = visitor.open(path, **fields)
            assert page.status_code == (200 if path in PAGES else 404), path
            for link in re.findall(r' (?:href|src|action|data-source)="([^#].*?)"', page.text):
                assert link.startswith(f"{prefix}/"), (path, link)
        assert visitor.get("/static/console.js").status_code == 200
        assert visitor.get("/static/none.js").status_code == 404
        visitor.follow_redirects = False
        visitor.headers.update({"origin": "http://ops.example", "x-forwarded-host": "ops.example"})
        paused = visitor.submit(f"/queue?queue={topic}", action="pause")
        assert paused.headers["location"].startswith(f"{prefix}/queue?")
        assert visitor.submit("/logout").headers["location"] == f"{prefix}/login"
        assert visitor.get("/", headers={"x-forwarded-prefix": "//a.example"}).status_code == 400


def test_one_visitor_s_live_views_do_not_interrupt_another_s(address, visitor, client, topic):
    visitor.get("/login")
    cursor = field_in(visitor.open("/topic/tail", topic=topic), 'data-cursor="(.*?)"')
    with Visitor(address) as greedy:
        greedy.get("/login")
        tails = [greedy.open("/topic/tail", topic=topic) for _ in range(STORED_VALUES_MAX + 1)]
        lost = field_in(tails[0], 'data-cursor="(.*?)"')
        assert "was interrupted" in greedy.read("/topic/tail", topic=topic, cursor=lost)
    fill(client, topic, 2)
    assert shown(visitor.open("/topic/tail", topic=topic, cursor=cursor)) == [1, 0]


def test_careless_requests_are_told_what_is_wrong(visitor, topic):
    assert visitor.get("/nowhere").status_code == 404
    assert visitor.submit("/topics", action="unknown").status_code == 400
    assert visitor.post("/topics/new", content=b"\xff").status_code == 400
    assert visitor.post("/topics/new", content=b"a" * (FORM_BYTES_MAX + 1)).status_code == 413
    names = ["page", "partition", "offset", "from", "to", "sort", "cursor", "done", "user", "path"]
    names += ["subject", "id", "version", "old", "new"]
    for path in PAGES:
        assert visitor.open(path).status_code < 500, path
        for text in ("-1", "9" * 19, "\0"):
            fields = dict.fromkeys(names, text) | {"topic": topic, "wait": 1}
            assert visitor.get(path, params=fields).status_code < 500, (path, text)


def test_a_read_only_console_takes_no_form(bootstrap, client, topic):
    fill(client, topic, 1)
    fields = every_page_of(client, topic)
    with console(bootstrap, "--read-only") as address, Visitor(address) as visitor:
        for path, action in ACTIONS:
            refused = visitor.submit(f"{path}?topic={topic}", action=action, confirm=topic)
            assert (refused.status_code, "is read-only" in refused.text) == (403, True), path
        for path in PAGES:
            page = visitor.open(path, **fields)
            assert page.status_code == 200, path
            for form in re.findall('<form method="post".*?</form>', page.text, re.DOTALL):
                assert not re.search("<button(?![^>]*disabled)", form), path
    assert len(list(client.read(topic))) == 1


def test_beyond_loopback_an_open_cluster_is_not_shown(bootstrap, client):
    with (
        console(bootstrap, "--bind=0.0.0.0:0") as address,
        Visitor(address.replace("0.0.0.0", "127.0.0.1")) as visitor,
    ):
        assert {visitor.get(path).status_code for path in PAGES} == {403}
        refused = visitor.submit("/topics/new", action="create", name="exposed")
        assert "--insecure" in text_of(refused)
    assert "exposed" not in [each.name for each in client.admin().list_topics()]


def test_the_command_says_what_stands_in_its_way(tmp_path):
    (nobody,) = free_addresses(1)

    def told(*options, command=COMMAND):
        arguments = [*command, "-b", nobody, "--bind=127.0.0.1:0", *options]
        done = subprocess.run(arguments, capture_output=True, text=True, timeout=120, check=False)
        assert (bool(done.returncode), done.stdout, done.stderr.count("\n")) == (True, "", 1)
        return done.stderr

    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert "choose another address" in told(f"--bind=127.0.0.1:{taken.getsockname()[1]}")
    assert "has a page under /topics" in told("--public-url=/topics")
    assert "not host:port" in told("--bind=8080")
    assert "--ca-file" in told(f"--ca-file={tmp_path}/none")
    assert "--https-cert-file" in told(
        *(f"--https-{n}-file={tmp_path}/none" for n in ("cert", "key"))
    )
    absent = (
        "import sys; sys.modules['uvicorn'] = None; from streamlog.cli.main import main; main()"
    )
    assert "pip install '.[all]'" in told(command=[sys.executable, "-c", absent, "console"])


def test_the_backlog_of_a_compacted_topic_is_marked_as_an_upper_bound(client, visitor):
    admin = client.admin()
    admin.create_topic("bounded", partitions=1, config={"cleanup.policy": "compact"})
    fill(client, "bounded", 3)
    admin.create_queue("bounded", topic="bounded")
    until(lambda: admin.describe_queue("bounded").ready == 3, "the queue has read the records")
    assert "Backlog ≤ 3 Ready ≤ 3" in visitor.read("/queue", queue="bounded")
    assert "≤ 3 ≤ 3" in visitor.read("/queues", q="bounded")


def test_the_queue_that_holds_compaction_back_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMLOG_RETENTION_CHECK_MS", "200")
    cluster = LocalCluster(tmp_path, 1)
    try:
        asyncio.run(cluster.start())
        node = cluster.addresses[1]
        with Client(node) as client, console(node) as address, Visitor(address) as visitor:
            admin = client.admin()
            admin.create_queue("jobs", partitions=1, settings={"hold.retention": True})
            eager = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}
            admin.alter_topic("jobs", config=eager)
            fill(client, "jobs", 3)
            named = re.compile(r"waiting No cleaning .* still needs the records \(jobs\)")
            until(
                lambda: named.search(visitor.read("/topic/partitions", topic="jobs")), "it is named"
            )
    finally:
        cluster.kill_all()


def test_a_group_that_waits_for_a_transaction_is_shown_as_held_up(kafka_node):
    name, node = "console-held", kafka_node.bootstrap
    producer = confluent_kafka.Producer(
        {
            "bootstrap.servers": kafka_node.kafka_bootstrap,
            "transactional.id": name,
            "transaction.timeout.ms": 900_000,
        }
    )
    with Client(node) as client, console(node) as address, Visitor(address) as visitor:
        client.admin().create_topic(name, partitions=1)
        client.admin().reset_group_offsets(name, {(name, 0): 0}, create=True)
        producer.init_transactions(PATIENCE_S)
        producer.begin_transaction()
        producer.produce(name, b"old", timestamp=1_000)
        assert producer.flush(PATIENCE_S) == 0
        assert f"{name}/0 wait for an open transaction" in visitor.read("/group", group=name)
        producer.abort_transaction(PATIENCE_S)


def test_exchanges_queues_and_bindings_are_created_and_removed(visitor, client):
    admin, queue = client.admin(), "/messaging/queue?vhost=web&queue=q"
    exchange = "/messaging/exchange?vhost=web&exchange=x"
    visitor.submit("/messaging/vhosts", action="create", name="web")
    visitor.submit("/messaging/exchanges", action="create", name="x", vhost="web", type="headers")
    assert visitor.submit("/messaging", action="create", name="q", arguments="a").status_code == 400
    visitor.submit("/messaging", action="create", name="q", vhost="web")
    page = visitor.submit(exchange, action="bind", kind="queue", name="q", arguments='{"a": "<"}')
    assert [each.arguments for each in admin.list_bindings(vhost="web")] == [{"a": "<"}]
    (form,) = re.findall('class="remove".*?</form>', page.text, re.DOTALL)
    fields = re.findall(r'name="(\w+)" value="(.*?)"', form)
    visitor.submit(exchange, **{name: html.unescape(value) for name, value in fields})
    assert admin.list_bindings(vhost="web") == []
    assert visitor.submit(queue, action="delete", confirm="x").status_code == 400
    assert "Dropped 0 messages" in visitor.submit(queue, action="purge", confirm="q").text
    visitor.submit(queue, action="delete", confirm="q")
    visitor.submit(exchange, action="delete", confirm="x")
    assert [visitor.get(each).status_code for each in (queue, exchange)] == [404, 404]
