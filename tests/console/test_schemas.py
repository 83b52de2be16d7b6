"""The schema pages and decoded records, as a visitor clicks through them."""

from __future__ import annotations

from playwright.sync_api import expect


def test_a_visitor_finds_out_what_changed_in_a_topic_s_schema(page):
    page.goto("/topic?topic=shipments")
    page.get_by_label("Views").get_by_role("link", name="Schemas").click()
    expect(page.locator("tbody tr")).to_have_text(["shipments-value Avro 2 3 BACKWARD READWRITE"])
    page.get_by_role("link", name="shipments-value").click()
    expect(page.locator(".source")).to_contain_text('{"name": "order", "type": "long"},')
    page.get_by_role("link", name="Changes in version 2").click()
    expect(page.locator("del")).to_have_text(['{"name": "order", "type": "int"},'])
    expect(page.locator("ins")).to_contain_text(['"order", "type": "long"', '"carrier"'])
    page.get_by_label("From").select_option("2")
    page.get_by_label("To", exact=False).last.select_option("1")
    page.get_by_role("button", name="Compare").click()
    expect(page.locator("del")).to_contain_text(['"order", "type": "long"', '"carrier"'])
    page.get_by_role("link", name="Versions").click()
    page.get_by_role("link", name="address, version 1").click()
    expect(page.locator(".source")).to_contain_text('"city"')


def test_a_record_is_found_by_its_fields_and_leads_to_its_schema(page):
    page.goto("/topic?topic=shipments")
    page.get_by_role("link", name="damaged").click()
    expect(page.locator(".record")).to_contain_text("The field 'carrier' is cut off")
    expect(page.locator(".hex").first).to_be_visible()
    page.get_by_label("Value contains").fill('"order": 10000')
    page.get_by_role("button", name="Search").click()
    expect(page.locator(".records .key")).to_have_text(["parcel-0"])
    page.get_by_role("link", name="parcel-0").click()
    expect(page.locator(".json")).to_contain_text('"sent": "2004-11-03T19:53:47.776Z"')
    page.get_by_role("link", name="Schema 2").click()
    expect(page.get_by_role("heading", level=2)).to_contain_text("Version 1")
