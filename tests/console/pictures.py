"""`make pictures`: the console of three nodes with the shop at work, as the documents show it."""

from __future__ import annotations

import argparse
import asyncio
import os
import tempfile
from pathlib import Path

from streamlog.tools.local_cluster import LocalCluster, forget_client_variables
from tests.console.chromium import WIDTHS, chromium, settle
from tests.console.shop import open_shop, run_shop
from tests.support.processes.console_process import console

FOLDER = Path(__file__).parents[2] / "docs" / "pictures"
PICTURES = {
    "overview": ("/", "desktop", "light"),
    "records": ("/topic?topic=orders", "desktop", "dark"),
    "group": ("/group?group=billing", "desktop", "light"),
    "queue": ("/queue?queue=send-email", "desktop", "dark"),
}


def photograph(bootstrap: str) -> None:
    with console(bootstrap) as address, chromium() as browser:
        for name, (path, width, scheme) in PICTURES.items():
            page = browser.new_page(
                viewport={"width": WIDTHS[width], "height": 860},
                color_scheme="dark" if scheme == "dark" else "light",
                device_scale_factor=1.5,
            )
            page.goto(address + path)
            settle(page)
            if name == "records":
                page.locator(".records .row").nth(1).click()
                page.locator(".record").wait_for()
            page.mouse.move(0, 0)
            page.screenshot(path=FOLDER / f"{name}.png")
            print(FOLDER / f"{name}.png")


async def main(minutes: float) -> None:
    forget_client_variables()
    os.environ["STREAMLOG_GROUPS_ALARM_NO_PROGRESS_MS"] = "60000"
    with tempfile.TemporaryDirectory(prefix="streamlog-pictures-") as directory:
        cluster = LocalCluster(Path(directory), nodes=3)
        try:
            await cluster.start()
            await open_shop(cluster.bootstrap)
            async with asyncio.TaskGroup() as tasks:
                shop = tasks.create_task(run_shop(cluster.bootstrap))
                print(f"{minutes:g} minutes of traffic, for the charts", flush=True)
                await asyncio.sleep(minutes * 60)
                await asyncio.to_thread(photograph, cluster.bootstrap)
                shop.cancel()
        finally:
            cluster.kill_all()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=5, help="of traffic before the pictures")
    asyncio.run(main(parser.parse_args().minutes))
