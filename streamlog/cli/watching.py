"""Implements `--watch`, which refreshes in place on a terminal and prints new lines elsewhere.

A retriable failure is reported on standard error and polling continues, so that the user sees the
cluster recover.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Annotated, TypeVar

import typer

from streamlog.cli.options import number_option
from streamlog.cli.output import OutputFormat, echo, print_note
from streamlog.cli.progress import StatusLine

INTERVAL_S_MAX = 3_600

WatchFlag = Annotated[
    bool,
    typer.Option(
        "--watch",
        "-w",
        help="Keep refreshing until Ctrl-C: in place on a terminal, and as new lines otherwise.",
    ),
]
IntervalOption = Annotated[
    int,
    number_option(
        "--interval",
        high=INTERVAL_S_MAX,
        metavar="SECONDS",
        meaning="With --watch, the seconds between refreshes.",
    ),
]
RefreshCountOption = Annotated[
    int | None,
    number_option("-n", "--number", meaning="With --watch, stop after this many refreshes."),
]

SeenT = TypeVar("SeenT")
Renderer = Callable[[SeenT, float, int | None], str]
"""A function that renders a result, given its time in Unix seconds and the terminal's height.

If the height is None, it renders lines for a log or a program.
"""


async def watch(
    poll: Callable[[], Awaitable[SeenT]],
    draw: Renderer[SeenT],
    interval_s: float,
    output: OutputFormat,
    *,
    number: int | None = None,
    is_last: Callable[[SeenT], bool] = lambda _: False,
    in_place: bool | None = None,
) -> None:
    """Fetch a result with `poll` every `interval_s` seconds, and display it as `draw` formats it.

    Stop after `number` successful polls, or when `is_last` returns true for a result. With `in_place`,
    each result overwrites the previous one. That is the default on a terminal, unless the output is JSON.
    Raises ClientError if an error is not retriable, and BrokenPipeError if the output is closed.
    """
    from streamlog.client import ClientError

    if in_place is None:
        in_place = sys.stdout.isatty() and output is OutputFormat.TABLE
    poll_count = 0
    with StatusLine(shown=in_place, is_result=True) as screen:
        while True:
            began_s = time.monotonic()
            try:
                poll_result = await poll()
                poll_count += 1
                if in_place:
                    screen.show(
                        draw(poll_result, time.time(), shutil.get_terminal_size().lines - 1)
                    )
                else:
                    echo(draw(poll_result, time.time(), None))
                    sys.stdout.flush()
                if poll_count == number or is_last(poll_result):
                    return
            except ClientError as error:
                if not error.retriable:
                    raise
                print_note(str(error))
            await asyncio.sleep(max(0.0, began_s + interval_s - time.monotonic()))
