"""What must hold of every page in a real browser."""

from __future__ import annotations

import http.server
import threading

import pytest
from playwright.sync_api import expect

from streamlog.tools.console.application import PAGES
from streamlog.tools.console.rendering import url
from tests.console.chromium import WIDTHS, settle
from tests.support.console_markup import SHOWN, plant
from tests.support.processes.console_process import Visitor

FIELDS = {"topic": "orders", "group": "billing", "queue": "send-email", "to": "start"}
FIELDS |= {"subject": "shipments-value", "id": "1", "exchange": "amq.topic"}
EVERY_PAGE = [url(path, **FIELDS) for path in PAGES if path not in ("/topic/tail", "/record/value")]
UNREACHABLE_OR_UNNAMED = """() => [...document.querySelectorAll("a, button, input, select, textarea")]
  .filter((e) => e.checkVisibility())
  .filter((e) => e.tabIndex < 0 || !(e.ariaLabel || e.labels?.length || e.textContent.trim()))
  .map((e) => e.outerHTML)"""
TOO_WIDE = """() => [document.documentElement, ...document.querySelectorAll(".card")]
  .filter((e) => e.scrollWidth > e.clientWidth).map((e) => e.outerHTML.slice(0, 200))"""


def test_every_page_fits_each_width_and_its_controls_have_names(page):
    for address in [*EVERY_PAGE, "/login"]:
        assert page.goto(address).ok, address
        settle(page)
        for width in WIDTHS.values():
            page.set_viewport_size({"width": width, "height": 800})
            assert page.evaluate(TOO_WIDE) == [], (address, width)
        assert page.evaluate(UNREACHABLE_OR_UNNAMED) == [], address


def test_the_theme_follows_the_system_until_it_is_chosen(page):
    card, white = page.locator(".card").first, "rgb(255, 255, 255)"
    page.goto("/topics")
    expect(card).to_have_css("background-color", white)
    page.emulate_media(color_scheme="dark")
    expect(card).not_to_have_css("background-color", white)
    page.get_by_role("button", name="Switch between dark and light").click()
    page.goto("/groups")
    expect(card).to_have_css("background-color", white)


def test_a_refresh_keeps_the_focus_and_what_was_typed(page, on_cluster):
    page.clock.install()
    page.goto("/topics")
    settle(page)
    page.get_by_label("Filter topics").fill("half a wo")
    orders = page.get_by_role("link", name="orders", exact=True)
    orders.focus()
    on_cluster(lambda client: client.admin().create_topic("newcomer"))
    page.clock.fast_forward(5_000)
    expect(page.get_by_role("link", name="newcomer")).to_be_visible()
    expect(orders).to_be_focused()
    expect(page.get_by_label("Filter topics")).to_have_value("half a wo")


def test_records_can_be_found_without_scripts(browser, address):
    with browser.new_context(java_script_enabled=False) as context:
        page = context.new_page()
        page.goto(f"{address}/topic?topic=orders&key=order-10042")
        page.get_by_role("link", name="order-10042").click()
        expect(page.locator(".json")).to_contain_text('"id": 10042,')


def test_markup_stays_text_also_where_the_script_inserts_it(page, on_cluster):
    on_cluster(plant)
    for path, fields in SHOWN:
        page.goto(url(path, **fields))
        settle(page)
        for row in page.locator("a[data-expand]").all():
            row.click()
            expect(row.locator("~ .record")).to_contain_text("<x-planted>")
        assert "x-planted" in page.content(), path
        expect(page.locator("x-planted, [onerror]")).to_have_count(0)


@pytest.fixture
def other_site(address):
    """A page on another port of the same host, to which the browser sends the console's cookie."""
    with Visitor(address) as attacker:
        form = f"""<form method=post action="{address}/topics/new"><input name=action value=create>
          <input name=name value=forged><input name=token value={attacker.token}><button>Win</button>
          </form><iframe src="{address}/topics"></iframe>"""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n" + form.encode())

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_another_site_can_neither_send_a_form_nor_frame_a_page(
    browser, address, other_site, on_cluster
):
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(address)
        page.goto(other_site)
        assert "orders" not in page.frames[1].content()
        page.get_by_role("button", name="Win").click()
        expect(page.get_by_role("alert")).to_contain_text("from another site")
    assert "forged" not in [
        topic.name for topic in on_cluster(lambda client: client.admin().list_topics())
    ]
