"""`streamlog console` as a process, and somebody who visits it without a browser."""

from __future__ import annotations

import html
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import httpx

from tests.support.processes.forked_commands import ForkedProcess
from tests.support.processes.node_processes import WAIT_SECONDS, until

COMMAND = [sys.executable, "-m", "streamlog.cli.main", "console"]


@contextmanager
def console(bootstrap: str, *options: str, **environment: str) -> Iterator[str]:
    """Its address. It must end at Ctrl-C with code 0, and without having met a defect."""
    process = ForkedProcess(
        [*COMMAND, "--bind=127.0.0.1:0", f"--bootstrap={bootstrap}", *options],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env={**os.environ, **environment},
    )
    assert process.stdout is not None
    try:
        while (first := process.stdout.readline()).startswith("note: "):
            pass
        assert first.startswith("Console: "), first
        yield first.split()[1]
    finally:
        process.send_signal(signal.SIGINT)
        told, _ = process.communicate(timeout=WAIT_SECONDS)
        print(told)
    assert process.returncode == 0
    assert "Traceback" not in told


def text_of(response: httpx.Response) -> str:
    """What a person reads there, in one line."""
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", response.text)).split())


class Visitor(httpx.Client):
    """Keeps cookies, follows redirects, and waits for surveys as the pages' script does."""

    def __init__(self, address: str, **options) -> None:
        super().__init__(
            base_url=address, follow_redirects=True, timeout=60, trust_env=False, **options
        )

    def open(self, path: str, **fields) -> httpx.Response:
        """The page, once nothing on it is pending."""
        answers = []

        def is_complete() -> bool:
            answers.append(self.get(path, params={**fields, "wait": 1}))
            return 'data-refresh="soon"' not in answers[-1].text

        until(is_complete, f"{path} is complete")
        return answers[-1]

    def read(self, path: str, **fields) -> str:
        return text_of(self.open(path, **fields))

    @property
    def token(self) -> str:
        return str(re.findall('name="token" value="(.*?)"', self.get("/login").text)[0])

    def submit(self, address: str, **form) -> httpx.Response:
        return self.post(address, data={"token": self.token, **form})
