"""The console's MQTT pages show and delete what a real client has left."""

import asyncio
import html
import re

import pytest
from paho.mqtt import publish, subscribe

from streamlog.client.sync import Admin
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.console_process import Visitor, console, text_of

NAME = '"><b onclick=x>'


@pytest.fixture
def cluster(tmp_path):
    cluster = LocalCluster(tmp_path, 1, protocols=["mqtt"])
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


def test_each_page_escapes_a_clients_text_and_its_button_deletes_the_row(cluster):
    host, port = cluster.listeners["mqtt"][1].split(":")
    publish.single(NAME, NAME, 1, True, host, int(port))
    subscribe.simple(NAME, hostname=host, port=int(port), client_id=NAME, clean_session=False)
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic("t")
    with console(cluster.bootstrap) as address, Visitor(address) as visitor:
        for text, status in (("a/#/b", 400), (f"{NAME}/#", 200)):
            page = visitor.submit("/messaging/mqtt", action="bind", topic_filter=text, to_topic="t")
            assert page.status_code == status
        for path in ("/messaging/mqtt", "/messaging/sessions", "/messaging/retained"):
            page = visitor.open(path, client=NAME)
            assert (NAME in text_of(page), NAME in page.text) == (True, False)
            (form,) = re.findall('class="remove".*?</form>', page.text, re.DOTALL)
            fields = re.findall(r'name="(\w+)" value="(.*?)"', form)
            visitor.submit(path, **{name: html.unescape(value) for name, value in fields})
            assert NAME not in visitor.read(path)
