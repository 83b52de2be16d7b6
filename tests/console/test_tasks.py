"""A newcomer with a task begins at the first page, and goes by what is written there."""

from __future__ import annotations

import asyncio
import re

import pytest
from playwright.sync_api import expect

from streamlog.client import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.console.chromium import settle
from tests.console.shop import BAD_ORDER, FAILED_EMAILS
from tests.support.processes.console_process import console


def press(page, target):
    """By keyboard alone: Tab until it has the focus, then Enter."""
    settle(page)
    for _ in range(100):
        if target.evaluate("element => element === document.activeElement"):
            page.keyboard.press("Enter")
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"Tab does not reach {target}")


def link(page, name):
    return page.get_by_role("link", name=name, exact=True)


@pytest.fixture
def _billing_hangs(on_cluster):
    """A member takes the bad order, and never asks for the next one."""
    options = {"group": "billing", "topics": ["orders"], "session_timeout_ms": 6_000}
    consumer = on_cluster(lambda client: client.consumer(**options))
    on_cluster(lambda _: consumer.getone(timeout_ms=60_000))
    yield
    on_cluster(lambda _: consumer.close())


@pytest.mark.usefixtures("_billing_hangs")
def test_find_the_stuck_group_see_its_record_and_skip_it(page, on_cluster):
    def offsets(client):
        return client.admin().group_offsets("billing")

    page.goto("/")
    press(page, link(page, "Groups"))
    expect(page.get_by_role("heading", name="Consumer groups")).to_be_visible()
    worst = page.locator("tbody tr").first
    expect(worst).to_contain_text(re.compile(r"billing.*stuck.*\d min", re.DOTALL))
    press(page, worst.get_by_role("link"))

    stuck = page.locator("section", has_text="The group is stuck on this record")
    expect(stuck.locator(".json")).to_contain_text('"total": "12,50 €"')
    expect(stuck).to_contain_text(f"order-{BAD_ORDER}")
    before = on_cluster(offsets)
    press(page, link(page, "Skip this record…"))
    expect(page.locator("tbody tr")).to_have_text([re.compile("skips 1")])
    assert on_cluster(offsets) == before
    press(page, page.get_by_role("button", name="Reset 1 partition"))

    expect(page.get_by_text("The group was reset in 1 partition.")).to_be_visible()
    expect(stuck).to_have_count(0)
    after = on_cluster(offsets)
    assert sorted(
        after[topic_partition].offset - before[topic_partition].offset for topic_partition in after
    ) == [0] * 5 + [1]


def test_find_an_order_by_its_key(page):
    page.goto("/")
    link(page, "Topics").click()
    link(page, "orders").click()
    expect(page.get_by_label("Key contains")).to_be_visible()
    page.keyboard.type("/order-10042\n")
    rows = page.locator(".records .row")
    expect(rows).to_have_text([re.compile("order-10042")])
    press(page, rows)
    value = page.locator(".bytes", has_text="Value").first
    expect(value.locator("pre:visible")).to_contain_text('"id": 10042,')
    page.keyboard.press("Tab")
    page.keyboard.press("ArrowLeft")
    expect(value.locator("pre:visible")).to_contain_text("7b 22 69 64 22")
    expect(page.locator(".record")).to_contain_text("trace-id")


def test_redrive_a_dead_letter(page, on_cluster):
    def receive(client):
        with client.queue("send-email") as queue:
            messages = queue.receive(10)
            queue.ack(messages)
        return [message.key for message in messages]

    page.goto("/")
    expect(page.locator("#health")).to_contain_text("send-email has 3 dead letters")
    press(page, link(page, "Queues"))
    press(page, link(page, "send-email"))
    letter = page.get_by_role("listitem").filter(has_text="ken@example.org")
    expect(letter).to_contain_text(FAILED_EMAILS["ken@example.org"])
    press(page, letter.get_by_role("button", name="Redrive"))
    expect(page.get_by_text("Redrove 1 dead letter.")).to_be_visible()
    expect(page.get_by_role("listitem")).to_have_count(2)
    assert on_cluster(receive) == [b"ken@example.org"]

    for answer in ("dismiss", "accept"):
        assert len(on_cluster(lambda client: client.admin().list_dead_letters("send-email"))) == 2
        page.once("dialog", lambda dialog, answer=answer: getattr(dialog, answer)())
        page.get_by_role("button", name="Redrive all 2").click()
    expect(page.get_by_text("No dead letters.")).to_be_visible()


def test_create_pause_peek_at_and_purge_a_queue(page, on_cluster):
    page.goto("/queues")
    page.get_by_label(re.compile("^Name")).fill("resize")
    press(page, page.get_by_role("button", name="Create queue"))
    expect(page.get_by_text("Queue resize was created.")).to_be_visible()
    on_cluster(lambda client: client.producer().send("resize", b'{"image": "cat.png"}'))
    press(page, page.get_by_role("button", name="Pause"))
    expect(page.get_by_role("button", name="Resume")).to_be_visible()
    press(page, link(page, "Peek at messages"))
    page.locator(".records a.row").click()
    expect(page.locator(".json")).to_contain_text('"image": "cat.png"')
    page.get_by_role("button", name="Resume").click()
    expect(page.get_by_role("img", name="Depth")).to_be_visible()
    page.get_by_label("Type its name").fill("resize")
    page.get_by_role("button", name="Purge queue").click()
    expect(page.get_by_text("Queue resize was purged.")).to_be_visible()
    after = on_cluster(lambda client: client.admin().describe_queue("resize"))
    assert (after.backlog, after.paused, after.totals.deliveries) == (0, "", 0)


def test_the_live_tail_keeps_up_with_a_flood_and_stays_small(page, on_cluster):
    def flood(client):
        with client.producer() as producer:
            for _ in range(10_000):
                producer.send_nowait("flood", b"burst %d" % burst)

    on_cluster(lambda client: client.admin().create_topic("flood", partitions=2))
    page.goto("/topic?topic=flood")
    with page.expect_response(re.compile("/tail")):
        page.get_by_role("button", name="Live").click()
    rows = page.locator(".records li")
    for burst in range(5):
        on_cluster(flood)
        expect(rows.first).to_contain_text(f"burst {burst}")
    expect(rows).to_have_count(200)
    expect(page.locator(".gap").first).to_contain_text("skipped about")


def test_a_node_that_dies_shows_as_down_and_the_console_goes_on(page, run, tmp_path):
    """Nobody reloads the page. When all nodes are gone it says so, and recovers with them."""
    cluster = LocalCluster(tmp_path, nodes=3)

    async def start():
        await cluster.start()
        async with Client(cluster.bootstrap) as client:
            await client.admin().create_topic("kept", partitions=3)
            for number in range(3):
                await client.producer().send("kept", b"still here", partition=number)

    try:
        run(asyncio.run, start())
        with console(cluster.bootstrap) as address:
            page.clock.install()
            page.goto(address)
            expect(page.locator("#figures")).to_contain_text("3 of 3")
            cluster.kill(1)
            expect(page.get_by_role("row", name="Node 1")).to_contain_text("down")
            expect(page.locator("#health")).to_contain_text(re.compile("node 1 .*down"))
            page.goto(f"{address}/topic?topic=kept")
            expect(page.locator(".records li")).to_have_count(3)
            link(page, "Partitions").click()
            expect(page.get_by_text("node 1 offline")).to_have_count(3)

            cluster.kill_all()
            page.clock.fast_forward(5_000)
            expect(page.locator("#stale")).to_contain_text("The cluster does not answer")
            link(page, "Topics").first.click()
            expect(page.get_by_role("heading", name="does not answer")).to_be_visible()
            cluster.spawn(2)
            cluster.spawn(3)
            expect(link(page, "kept")).to_be_visible()
    finally:
        cluster.kill_all()
