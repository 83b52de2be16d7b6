"""Records the latest long run of each kind in the files under `jepsen_like/results`."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path
from typing import Final

RESULTS_DIRECTORY: Final = Path(__file__).parent / "results"


def record_run(path: Path, kind: str, commit: str, summary: str) -> None:
    """Write the line `DATE COMMIT KIND: SUMMARY`, and drop the previous line of the same kind.

    `kind` must be a single word.
    """
    lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
    kept = [line for line in lines if line.split()[2:3] != [f"{kind}:"]]
    kept.append(f"{time.strftime('%Y-%m-%d', time.gmtime())} {commit} {kind}: {summary}")
    path.parent.mkdir(exist_ok=True)
    path.write_text("\n".join(kept) + "\n", encoding="utf-8")


def current_commit() -> str:
    """Return the checked-out commit, with "-dirty" appended if files have changed since."""
    command = ["git", "describe", "--always", "--dirty"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"
