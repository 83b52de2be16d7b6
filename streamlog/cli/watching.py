"""Looking at something again and again: in place on a terminal, line by line everywhere else.

A look that fails because nobody answers is told on standard error, and the next one is made all the
same: who watches wants to see it come back.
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
from streamlog.cli.output import Output, echo
from streamlog.cli.progress import StatusLine

INTERVAL_S_MAX = 3_600

Watch = Annotated[
    bool,
    typer.Option(
        "--watch",
        "-w",
        help="Keep refreshing until Ctrl-C: in place on a terminal, and as new lines otherwise.",
    ),
]
Interval = Annotated[
    int,
    number_option(
        "--interval",
        high=INTERVAL_S_MAX,
        metavar="SECONDS",
        meaning="With --watch, the seconds between refreshes.",
    ),
]
Number = Annotated[
    int | None,
    number_option("-n", "--number", meaning="With --watch, stop after this many refreshes."),
]

SeenT = TypeVar("SeenT")
Draw = Callable[[SeenT, float, int | None], str]
"""What was seen, and when (Unix seconds), as text: for a terminal of so many lines, or, without a
height, as lines for a log or a program."""


async def watch(
    look: Callable[[], Awaitable[SeenT]],
    draw: Draw[SeenT],
    interval_s: float,
    output: Output,
    *,
    number: int | None = None,
    is_last: Callable[[SeenT], bool] = lambda _: False,
    in_place: bool | None = None,
) -> None:
    """Look every `interval_s` seconds, `number` times, until one is the last, or until cancelled.

    `in_place`: default: on a terminal, unless the output is JSON. Raises ClientError for what
    looking again would not help; BrokenPipeError when nobody reads.
    """
    from streamlog.client import ClientError

    if in_place is None:
        in_place = sys.stdout.isatty() and output is Output.TABLE
    looks = 0
    with StatusLine(shown=in_place, is_result=True) as screen:
        while True:
            began_s = time.monotonic()
            try:
                seen = await look()
                looks += 1
                if in_place:
                    screen.show(draw(seen, time.time(), shutil.get_terminal_size().lines - 1))
                else:
                    echo(draw(seen, time.time(), None))
                    sys.stdout.flush()
                if looks == number or is_last(seen):
                    return
            except ClientError as error:
                if not error.retriable:
                    raise
                echo(f"note: {error}", err=True)
            await asyncio.sleep(max(0.0, began_s + interval_s - time.monotonic()))
