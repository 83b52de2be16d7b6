"""Measure how costs grow, and write growth.md, growth.svg and growth.json.

Curves that are not run stay as they are in these files.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import math
import sys
import time
from dataclasses import asdict
from pathlib import Path

from benchmarks.growth.curve import Curve, Point, Run
from benchmarks.growth.curves import CURVES
from benchmarks.growth.picture import picture
from benchmarks.growth.table import table
from benchmarks.platform import conditions
from benchmarks.processes import run_and_exit
from benchmarks.summary import failure

HEAD = """# Growth
Written by `python -m benchmarks.growth`. [README.md](README.md#growth) has the method.

![The tables below as curves](growth.svg)
"""


async def measure(curve: Curve, size: int) -> Point:
    """Measure one point, and keep the costs that were measured before any failure."""
    point, begin = Point(size), time.perf_counter()
    try:
        async with asyncio.timeout(curve.point_within_s):
            async for key, value in curve.measure(size):
                point.figures[key] = float(f"{value:.4g}")
    except Exception as error:
        point.failure = failure(error)
    took = f"{time.perf_counter() - begin:.0f} s"
    print(f"{curve.title}: {size:,}, {took}: {point.figures} {point.failure}", file=sys.stderr)
    return point


def save(directory: Path, name: str, run: Run) -> None:
    """Replace one curve in the three files."""
    path = directory / "growth.json"
    saved = json.loads(path.read_text()) if path.exists() else {}
    saved[name] = asdict(run)
    path.write_text(json.dumps(saved, indent=1) + "\n")
    runs = [
        (curve, Run(each["conditions"], [Point(**point) for point in each["points"]]))
        for key, curve in CURVES.items()
        if (each := saved.get(key))
    ]
    path.with_suffix(".md").write_text("\n".join([HEAD, *(table(*each) for each in runs)]))
    path.with_suffix(".svg").write_text(picture(runs))


async def main(arguments: argparse.Namespace) -> int:
    """Measure, print and save each curve. Return 1 if a point failed."""
    failed = False
    for name in arguments.curves or CURVES:
        curve = CURVES[name]
        points = [await measure(curve, size) for size in curve.sizes if size <= arguments.up_to]
        failed |= any(point.failure for point in points)
        points += [Point(size, failure="not run") for size in curve.sizes[len(points) :]]
        run = Run(conditions(), points)
        print(table(curve, run), flush=True)
        save(arguments.to, name, run)
    return int(failed)


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m benchmarks.growth", description=__doc__)
    names = ", ".join(CURVES)
    parser.add_argument("curves", nargs="*", help=f"all, unless some are named: {names}")
    parser.add_argument(
        "--up-to", type=float, default=math.inf, metavar="SIZE", help="leave larger sizes out"
    )
    parser.add_argument(
        "--to",
        type=Path,
        default=Path(__file__).parents[1],
        metavar="DIRECTORY",
        help="where the files are, instead of benchmarks/",
    )
    arguments = parser.parse_intermixed_args()
    for name in arguments.curves:
        if name not in CURVES:
            parser.error(f"there is no curve {name!r}; choose from {names}")
    if not arguments.to.is_dir():
        parser.error(f"--to {arguments.to} is no directory; create it first")
    return arguments


if __name__ == "__main__":
    run_and_exit(main(_arguments()))
