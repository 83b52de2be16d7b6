"""The console of a secured node under a path prefix, behind Debian's nginx, in a real browser."""

from __future__ import annotations

import asyncio
import re
import shutil
import socket
import subprocess
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from streamlog.tools.local_cluster import ADMIN, LocalCluster, free_ports
from tests.console.chromium import PATIENCE_MS, SITE
from tests.support.processes.console_process import console
from tests.support.processes.node_processes import WAIT_SECONDS, until

PREFIX = "/ops/streamlog"
NAMED = "proxy_set_header X-Forwarded-Prefix {prefix}; proxy_set_header Host $http_host;"
SETUPS = {
    "keeps": ("proxy_pass {console};", "--public-url={site}{prefix}"),
    "strips": ("proxy_pass {console}/;", "--public-url={site}{prefix}/"),
    "drops-the-port": (
        "proxy_pass {console}; proxy_set_header Host $host;",
        "--public-url={site}{prefix}",
    ),
    "names-the-prefix": ("proxy_pass {console}/;" + NAMED, f"--allow-host={SITE}"),
}
"""The directives of nginx's location, and the console's option."""
CONFIGURATION = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log off; client_body_temp_path t; proxy_temp_path t;
  fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  server {{ listen 127.0.0.1:{port}; location {prefix}/ {{ {location} }} location / {{ return 404; }} }}
}}"""


@contextmanager
def nginx(directory, port, location):
    program = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
    if program is None:
        pytest.skip("nginx is not installed: apt-get install nginx-light")
    file = directory / "nginx.conf"
    file.write_text(CONFIGURATION.format(port=port, prefix=PREFIX, location=location))

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    process = subprocess.Popen([program, "-p", directory, "-c", file, "-e", "stderr"])
    try:
        until(listens, "nginx listens")
        yield
    finally:
        process.terminate()
        process.wait(WAIT_SECONDS)


@pytest.fixture(scope="module")
def node(tmp_path_factory, run):
    cluster = LocalCluster(tmp_path_factory.mktemp("secured"), nodes=1, secure=True)
    try:
        run(asyncio.run, cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.mark.parametrize("setup", SETUPS)
def test_a_visitor_never_leaves_the_prefix(browser, node, tmp_path, setup):
    (port,), (location, option) = free_ports(1), SETUPS[setup]
    site = f"http://{SITE}:{port}"
    option = option.format(site=site, prefix=PREFIX)
    with (
        console(node.bootstrap, option, f"--ca-file={node.ca_file}") as address,
        nginx(tmp_path, port, location.format(console=address.removesuffix(PREFIX), prefix=PREFIX)),
        browser.new_context() as context,
    ):
        context.set_default_timeout(PATIENCE_MS)
        page, answers = context.new_page(), []
        page.on("response", lambda answer: answers.append((answer.status, answer.url)))
        page.goto(f"{site}{PREFIX}/queues")
        page.get_by_label("User", exact=True).fill(ADMIN)
        page.get_by_label("Password").fill(node.password_file.read_text().strip())
        page.get_by_role("button", name="Log in").click()
        expect(page).to_have_url(f"{site}{PREFIX}/queues")
        assert [each["path"] for each in context.cookies()] == [PREFIX]

        page.get_by_label(re.compile("^Name")).fill(setup)
        page.get_by_role("button", name="Create queue").click()
        page.locator("#totals").get_by_role("link", name=setup).click()
        with page.expect_response(re.compile("/topic/tail")):
            page.get_by_role("button", name="Live").click()
        other = context.new_page()
        other.goto(f"{site}{PREFIX}/topic/produce?topic={setup}")
        other.locator("textarea[name=value]").fill("through the proxy")
        other.locator("main button.primary").click()
        expect(other.get_by_text("The record is stored")).to_be_visible()
        other.close()
        page.get_by_role("link", name="through the proxy").click()
        expect(page.locator(".record")).to_have_css("display", "grid")

        page.get_by_role("button", name="Log out").click()
        expect(page).to_have_url(f"{site}{PREFIX}/login")
    assert [each for each in answers if each[0] >= 400 or f"{PREFIX}/" not in each[1]] == []
