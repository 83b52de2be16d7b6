"""`python -m jepsen_like.storm`: kills, pauses, revocations and certificate changes on three real nodes."""

from __future__ import annotations

import argparse
import asyncio
import shutil
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from jepsen_like.long_runs import RESULTS_DIRECTORY, current_commit, record_run
from jepsen_like.storm.storm import Storm


def main() -> int:
    """Run a storm, and return 0 if it found nothing. Otherwise, keep the nodes' directory."""
    parser = argparse.ArgumentParser(prog="python -m jepsen_like.storm", description=__doc__)
    parser.add_argument(
        "--minutes",
        type=float,
        default=0,
        help="recorded in jepsen_like/results (default: one round)",
    )
    parser.add_argument("--seed", type=int, default=1, help="default 1")
    arguments = parser.parse_args()
    directory, began_s = Path(tempfile.mkdtemp(prefix="storm-")), time.monotonic()
    print(f"logs and history: {directory}", flush=True)
    storm = Storm(directory, arguments.seed)
    try:
        problems = asyncio.run(storm.run(60 * arguments.minutes))
    except KeyboardInterrupt:
        return 130
    seen = Counter((each.what, each.kind) for each in storm.recording.history)
    line = (
        f"seed {arguments.seed}, {(time.monotonic() - began_s) / 60:.1f} minutes: {len(problems)} violations"
        f" | {', '.join(f'{step} {count}' for step, count in sorted(storm.struck.items()))}"
        f" | {seen['policy', 'ok']:,} changes of access, {seen['use', 'ok']:,} calls let in,"
        f" {seen['use', 'fail']:,} refused, {seen['send', 'ok']:,} records acknowledged"
    )
    print(*problems, line, sep="\n")
    if arguments.minutes > 0:
        record_run(RESULTS_DIRECTORY / "storms.txt", "storm", current_commit(), line)
    if problems:
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
