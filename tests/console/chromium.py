"""Debian's Chromium, driven by Playwright."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, Page, sync_playwright

PATIENCE_MS = 60_000
SITE = "ops.test"
"""A name for loopback that the browser treats like any other site without TLS."""
WIDTHS = {"phone": 375, "tablet": 820, "desktop": 1280}


@contextmanager
def chromium() -> Iterator[Browser]:
    path = shutil.which("chromium") or shutil.which("chromium-browser")
    if path is None:
        raise SystemExit("error: Chromium is not on PATH: apt-get install chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=path,
            args=["--disable-gpu", "--disable-quic", f"--host-resolver-rules=MAP {SITE} 127.0.0.1"],
        )
        try:
            yield browser
        finally:
            browser.close()


def settle(page: Page) -> None:
    """Wait until nothing on the page is pending."""
    page.locator("main:not([data-refresh=soon])").wait_for(timeout=PATIENCE_MS)
