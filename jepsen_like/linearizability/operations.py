"""This module defines the search's input, which has one operation per line as a JSON object.

| field | meaning |
|---|---|
| `key` | The object that the operation acts on. Each key is checked separately. |
| `process` | The client that made the call. It is only for human readers. |
| `call`, `return` | Integers that grow with time. Two operations may share a value only if they may have overlapped. |
| `outcome` | `ok` means success. `refused` means no effect, for a reason that reveals the state. `open` means that the outcome is unknown, and the operation may take effect later. |
| `what` | An operation of the model, with the fields below. |

The model `append` is a partition's log. Every `end` is exclusive.

| what | ok | refused |
|---|---|---|
| `append`, with `expected` (the required end of the data, if any) and `count` (of records, by default 1) | `offset` is that of the first record, and is omitted if unknown. | `end` is the end that made the condition fail. |
| `end` | `end` is the end of the committed log, which may lie beyond the end of the data. | – |

The model `topic` is a topic with one name and one setting.

| what | ok | refused |
|---|---|---|
| `create`, with `value` | The topic now exists. | It already existed. |
| `alter`, with `value` | The setting is now `value`. | The topic does not exist. |
| `delete` | The topic is gone. | The topic does not exist. |
| `inspect` | `value` is the setting's value. | The topic does not exist. |

An `open` append with an `offset` was later found to have taken effect, at an unknown time. Leave
out operations that were refused for other reasons, because they had no effect and reveal nothing.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from jepsen_like.checkers.evidence import Evidence
from jepsen_like.checkers.history import Operation

Outcome = Literal["ok", "refused", "open"]


@dataclass(frozen=True, slots=True)
class Timed:
    """This is one operation with its call and return. Fields that do not apply have their defaults."""

    line: int
    """The line of the operation's invocation in the history, from 1."""
    key: str
    process: str
    call: int
    returned: int
    """The moment of the return, which is meaningless if the outcome is `open`."""
    what: str
    outcome: Outcome
    value: str = ""
    expected: int = -1
    count: int = 1
    offset: int = -1
    end: int = -1


def to_json_lines(operations: Iterable[Timed]) -> str:
    """Return the operations in the search's input format."""
    lines = []
    for one in operations:
        entries = {
            "line": one.line,
            "key": one.key,
            "process": one.process,
            "call": one.call,
            "return": one.returned,
            "what": one.what,
            "outcome": one.outcome,
            "value": one.value,
            "expected": one.expected,
            "count": one.count,
            "offset": one.offset,
            "end": one.end,
        }
        lines.append(json.dumps(entries, separators=(",", ":")) + "\n")
    return "".join(lines)


def appends(history: Sequence[Operation]) -> list[Timed]:
    """Convert a history's sends and `end` queries to operations, with the partitions as keys.

    The moments are positions in the history. A send is left out if it failed for a reason other
    than its condition, or if its outcome is unknown and a drain of the whole log lacks it. If the
    drain contains such a send, it supplies the offset.

    Producers must be idempotent in a history with conditions. A duplicate from a retry would move
    the end without being an operation of the history.
    """
    evidence = Evidence(history)
    operations = []
    for send in evidence.sends:
        invoked, ended = send.invoked, send.ended
        if send.acknowledged:
            operations.append(_timed(invoked, ended, "append", "ok"))
        elif send.refused:
            if ended is not None and ended.end >= 0:
                operations.append(_timed(invoked, ended, "append", "refused"))
        else:
            one = _timed(invoked, None, "append", "open")
            log = evidence.log(invoked.partition)
            if log is None or log.drain is None or log.start > 0:
                operations.append(one)
            elif (offset := log.offset_of(invoked.value)) >= 0:
                operations.append(replace(one, offset=offset))
    asked = {o.op: o for o in history if o.what == "end" and o.kind == "invoke"}
    operations.extend(
        _timed(asked[told.op], told, "end", "ok")
        for told in history
        if told.what == "end" and told.kind == "ok" and told.op in asked
    )
    return operations


def _timed(invoked: Operation, ended: Operation | None, what: str, outcome: Outcome) -> Timed:
    told = invoked if ended is None else ended
    return Timed(
        line=invoked.index + 1,
        key=str(invoked.partition),
        process=invoked.process,
        call=invoked.index,
        returned=told.index,
        what=what,
        outcome=outcome,
        value=invoked.value,
        expected=invoked.expected,
        offset=told.offset,
        end=told.end,
    )
