"""A history records, in order, what clients requested and what responses they received.

An operation is invoked, and then completes as `ok`, `fail` (it certainly had no effect) or `info`
(its outcome is unknown). An operation that never completes counts as `info`. A history is written
as JSON lines, with one event per line in the order in which they happened. These fields are common:

| field | present in | meaning |
|---|---|---|
| `process` | all | The name of the client. |
| `kind` | all | `invoke`, `ok`, `fail` or `info`. |
| `what` | all | One of the operations in the tables below. |
| `op` | all | A unique integer that an invocation shares with its completion. |
| `index`, `time_ms` | any | These are for human readers. The order of the lines is what counts. |
| `partition` | all | The partition's number, from 0. |
| `error` | `fail`, `info` | The reason, for human readers. |

These operations act on a log:

| what | invocation | completion |
|---|---|---|
| `send` | `value` is unique among all sends. `idempotent` defaults to false. `number` is for human readers. With `expected`, the record is stored only if the log's data ends there. | ok: `offset`, omitted if unknown. fail: `end`, where the log ended instead. |
| `assign` | – | ok: The process continues to poll at `offset`, which is omitted if unknown. |
| `poll` | – | ok: `records` lists `[offset, value]` in the order of arrival. |
| `drain` | – | ok: `records` is the whole log, read after everything else. It starts at `offset` (by default 0) and ends at `end` (by default after the last record). |
| `end` | – | ok: `end` is the log's end that a client was told. `linearizability` checks it. |
| `replica` | – | ok: The log on `node` holds `records`, as `[offset, digest]`, and ends at `end`. |

These operations concern consumer groups. Each has `group`, and a member's also has `member`:

| what | invocation | completion |
|---|---|---|
| `grant` | – | ok: At member epoch `epoch`, the member first learns that it has owned the partition since the epoch `grant`. `offset` is the committed offset, omitted if there is none. |
| `own` | – | ok: The member learns a newer `epoch`, and still owns the partition. A grant that carries no offset is also recorded this way. |
| `done` | – | ok: The member has processed the records in `[offset, end)` under `grant`. |
| `commit` | `offset`. A member adds the `grant` under which it holds the partition and the `epoch` that it claims. An epoch of 0 marks a non-member's commit. | |
| `reset` | An operator sets `offset`. | ok: `epoch` is the consumer group's epoch afterwards. |
| `forget` | An operator deletes the committed offset. | |
| `committed` | A member adds its `grant`. | ok: `offset` is the coordinator's response, omitted if there is none. |
| `settle` | `number` is the time limit in milliseconds. | ok: The partition has an owner that knows of it. |

A member's poll also has `group`, `member` and `grant`.

These operations concern access control. A permission is any word, such as `key-3:WRITE`:

| what | invocation | completion |
|---|---|---|
| `policy` | – | ok: An administrator is about to request policy `number` (1, 2, …). `value` lists all its permissions, separated by spaces. |
| `confirm` | – | ok: Policy `number` is in force on `node`. |
| `use` | A client calls `node`, and needs the permission `value`. | ok: The call was admitted. fail: The caller was refused. |
| `deliver` | – | ok: `node` gave a reader the record at `offset`, which needs the permission `value`. |

Sends and uses must have an invocation. This is a small history:

    {"process":"p1","kind":"invoke","what":"send","op":1,"partition":0,"value":"a","idempotent":true}
    {"process":"p1","kind":"ok","what":"send","op":1,"partition":0,"offset":1}
    {"process":"c1","kind":"ok","what":"assign","op":2,"partition":0,"offset":0}
    {"process":"c1","kind":"ok","what":"poll","op":3,"partition":0,"records":[[1,"a"]]}
    {"process":"last","kind":"ok","what":"drain","op":4,"partition":0,"records":[[1,"a"]],"end":2}

Every `end` is exclusive. `history_file` parses such a file.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass, fields
from typing import Any, Final, Literal

Kind = Literal["invoke", "ok", "fail", "info"]
What = Literal[
    "send",
    "assign",
    "poll",
    "drain",
    "end",
    "replica",
    "grant",
    "own",
    "done",
    "commit",
    "reset",
    "forget",
    "committed",
    "settle",
    "policy",
    "confirm",
    "use",
    "deliver",
]


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation is one line of a history. Fields that do not apply have their defaults."""

    index: int
    """The position in the history, from 0. The line number is one higher."""
    time_ms: float
    process: str
    """The client that acted. A consumer's operations are sequential, but sends may overlap."""
    kind: Kind
    what: What
    op: int
    """A unique number that an invocation shares with its completion."""
    partition: int = -1
    value: str = ""
    """The value of a send, which is unique among all sends."""
    number: int = -1
    """A send's number within its producer and partition, ascending in the order of the calls."""
    idempotent: bool = False
    expected: int = -1
    """The end of the log's data that a conditional send requires, or -1 for no condition."""
    offset: int = -1
    records: tuple[tuple[int, str], ...] = ()
    """Pairs of an offset and a value or digest, in the order in which they arrived."""
    node: int = -1
    end: int = -1
    """An exclusive end offset."""
    error: str = ""
    group: str = ""
    member: str = ""
    """The id of one incarnation of a consumer group's member."""
    grant: int = 0
    """The epoch since which the member owns the partition. It is 0 if unknown or not owned."""
    epoch: int = 0
    """The epoch of the member or of the consumer group, or 0 for none."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """An attempt pairs the invocation of a client's request with its completion."""

    invoked: Operation
    ended: Operation | None
    """The completion. None means that the request never completed, which counts as `info`."""

    @property
    def acknowledged(self) -> bool:
        """Whether the client was told that the request succeeded."""
        return self.ended is not None and self.ended.kind == "ok"

    @property
    def refused(self) -> bool:
        """Whether the client was told that the request did not and will never take effect."""
        return self.ended is not None and self.ended.kind == "fail"


@dataclass(frozen=True, slots=True)
class Violation:
    """A violation describes one breach of a guarantee that a checker found."""

    checker: str
    message: str
    lines: tuple[int, ...] = ()
    """The numbers of the history's lines that show the violation, ascending from 1."""

    def __str__(self) -> str:
        return f"{self.checker}: {self.message}"


_DEFAULTS: Final[dict[str, Any]] = {
    f.name: f.default for f in fields(Operation) if isinstance(f.default, (int, str, tuple))
}


def to_json_lines(history: Iterable[Operation]) -> str:
    """Return one JSON line per operation, without defaults and with keys in a fixed order."""
    lines = []
    for operation in history:
        entries = {f.name: getattr(operation, f.name) for f in fields(operation)}
        kept = {
            name: value
            for name, value in entries.items()
            if name not in _DEFAULTS or value != _DEFAULTS[name]
        }
        lines.append(json.dumps(kept, separators=(",", ":")) + "\n")
    return "".join(lines)
