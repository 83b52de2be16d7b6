"""This module has both ends of a call to a client's function in a separate process.

To make such a call yourself, run:

    python -m benchmarks.clients.MODULE FUNCTION '{"bootstrap": "…", "topic": "…", …}'
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import resource
import sys
from collections.abc import Callable, Mapping

from benchmarks.processes import output_of

Figures = dict[str, float]
"""Figures are keyed by name. "records" counts all that a client wrote or read, even to warm up."""


async def call(
    module: str, function: str, variables: Mapping[str, str], /, **arguments: object
) -> Figures:
    """Run the function with these environment variables. Raises RuntimeError if it fails."""
    command = [
        sys.executable,
        "-m",
        f"benchmarks.clients.{module}",
        function,
        json.dumps(arguments),
    ]
    output = await output_of(f"{module}.{function}", command, **variables)
    figures: Figures = json.loads(output.splitlines()[-1])
    return figures


def main(
    *functions: Callable[..., object],
    new_loop: Callable[[], asyncio.AbstractEventLoop] | None = None,
) -> None:
    """Call the function that the command line names, print its result, and exit at once.

    Clients may be left open. grpcio looks at all tasks for each channel that it closes, which takes
    a minute for a thousand clients.
    """
    name, arguments = sys.argv[1:]
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    gc.freeze()
    result = {each.__name__: each for each in functions}[name](**json.loads(arguments))
    if asyncio.iscoroutine(result):
        result = asyncio.Runner(loop_factory=new_loop).run(result)
    print(json.dumps(result), flush=True)
    os._exit(0)
