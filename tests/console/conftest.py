"""One node with the shop, its console, and a browser."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.console.chromium import PATIENCE_MS, chromium
from tests.console.shop import open_shop
from tests.support.processes.console_process import console

expect.set_options(timeout=PATIENCE_MS)


@pytest.fixture(scope="session")
def run():
    """Calls a function in a thread: Playwright has the event loop of this one."""
    with ThreadPoolExecutor(1) as pool:
        yield lambda function, *arguments: pool.submit(function, *arguments).result()


@pytest.fixture(scope="session")
def bootstrap(tmp_path_factory, run):
    cluster = LocalCluster(tmp_path_factory.mktemp("shop"), nodes=1)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_GROUPS_ALARM_NO_PROGRESS_MS", "3000")
            run(asyncio.run, cluster.start())
        run(asyncio.run, open_shop(cluster.bootstrap))
        yield cluster.bootstrap
    finally:
        cluster.kill_all()


@pytest.fixture(scope="session")
def address(bootstrap):
    with console(bootstrap) as address:
        yield address


@pytest.fixture(scope="session")
def on_cluster(bootstrap, run):
    """Calls a function with a client of the shop."""
    client = run(Client, bootstrap)
    yield lambda function: run(function, client)
    run(client.close)


@pytest.fixture(scope="session")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def page(browser, address):
    """No script may fail, break the security policy, or load anything but from the test's servers."""
    context = browser.new_context(base_url=address)
    context.set_default_timeout(PATIENCE_MS)
    page, problems, lines, urls = context.new_page(), [], [], []
    page.on("pageerror", lambda error: problems.append(error.message))
    page.on("console", lambda line: lines.append(line.text))
    page.on("request", lambda request: urls.append(request.url))
    yield page
    context.close()
    assert problems + [line for line in lines if "Policy" in line] == []
    assert [url for url in urls if not url.startswith("http://127.0.0.1:")] == []
