"""`streamlog debug bundle`: what somebody else needs to find a fault, in one ZIP file.

Nothing is asked for that holds credentials. What applications may have put into descriptions is
left out by the name of its field, and all text passes the redaction of the nodes' logs.
"""

from __future__ import annotations

import asyncio
import io
import json
import os
import platform
import time
import zipfile
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from streamlog.cli.doctor.report import WIDTH_MAX, report
from streamlog.cli.output import Output, OutputOption, counted, say, size_text, time_text
from streamlog.cli.progress import StatusLine
from streamlog.cli.remote import run
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.redaction import REDACTED
from streamlog.model.settings.quantity import MIB
from streamlog.model.version import VERSION
from streamlog.tools.doctor.checks import judge

LOG_BYTES_MAX: Final = 8 * MIB
"""Of the end of each log."""
_LEFT_OUT: Final = frozenset({"metadata", "labels", "key", "all_of", "any_of", "none_of"})
"""Notes at committed offsets, labels and filters of queues."""


def bundle(
    target: Target,
    to: Annotated[
        Path | None,
        typer.Option("--to", metavar="FILE", help="Default: streamlog-debug-TIME.zip."),
    ] = None,
    logs: Annotated[
        list[Path] | None,
        typer.Option("--log", metavar="FILE", help="Add the end of a node's log; may be repeated."),
    ] = None,
    configs: Annotated[
        list[Path] | None,
        typer.Option("--config", metavar="FILE", help="Add a node's settings; may be repeated."),
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Collect a report for whoever helps you, without secrets.

    A ZIP file with the doctor's findings, nodes, replicas, topics, groups, queues and the last hour's
    traffic. It has names and addresses, but no passwords, tokens, keys or records. What a sick
    cluster does not tell is listed in the file, and the rest is collected all the same.
    """
    from streamlog.tools.certs import files

    now = time_text(time.time_ns() // 1_000_000)
    to = to or Path(f"streamlog-debug-{now.replace(':', '').replace('-', '')}.zip")
    if os.path.lexists(to):
        raise CommandFailed(f"{to} exists; name another file with --to", EXIT_USAGE)
    parts: dict[str, Any] = {}
    for number, path in enumerate(logs or (), 1):
        parts[f"logs/{number}-{path.name}"] = _end_of(path)
    for number, path in enumerate(configs or (), 1):
        parts[f"settings/{number}-{path.stem}.json"] = _settings(path)
    with StatusLine() as status:
        status.show(f"looking at {target.bootstrap} ...")
        parts = run(_collect(target, now), target, reach=False) | parts
    content = _zipped(parts)
    files.write(to, content, files.PRIVATE)
    gaps = parts["manifest.json"]["not_collected"]
    lines = [f"wrote {to} ({size_text(len(content))}); look through it before you send it"]
    if gaps:
        lines.append(
            f"{counted(len(gaps), 'question')} got no answer; the first, about {gaps[0]['subject']}:"
            f" {gaps[0]['detail']}"
        )
    if not logs:
        lines.append("it has no logs of nodes; --log FILE adds one")
    told = {
        "file": str(to),
        "size_bytes": len(content),
        "parts": list(parts),
        "not_collected": gaps,
    }
    say("\n".join(lines), told, output)


async def _collect(target: Target, now: str) -> dict[str, Any]:
    """By the name in the file."""
    from streamlog.client import Client
    from streamlog.tools.doctor.survey import Survey

    async with Client(**target.connection()) as client:
        async with Survey.of(client) as survey:
            facts = await survey.everything()
        async with Survey.of(client) as more:
            names, admin = [each.name for each in facts.topics], more.admin
            topics = await more.ask_each("topic", names, admin.describe_topic)
            moves, history = (None, None)
            if facts.cluster is not None:
                moves, history = await asyncio.gather(
                    more.ask("moves", admin.list_moves), more.ask("traffic", admin.metric_history)
                )
    findings = judge(facts)
    return {
        "findings.txt": report(findings, target.bootstrap, WIDTH_MAX, colored=False) + "\n",
        "manifest.json": {
            "collected_at": now,
            "version": VERSION,
            "python": platform.python_version(),
            "platform": platform.platform(),
            "bootstrap": target.bootstrap,
            "principal": facts.principal,
            "not_collected": _plain([*facts.gaps, *more.gaps]),
        },
        "findings.json": _plain(findings),
        "cluster.json": facts.cluster and asdict(facts.cluster),
        "nodes.json": _plain(facts.answers),
        "replicas.json": _plain(facts.stored.values()),
        "topics.json": [
            asdict(topic) | {"config": {each.key: each.value for each in topic.config}}
            for topic in topics.values()
        ],
        "moves.json": _plain(moves or ()),
        "groups.json": _plain(facts.groups),
        "queues.json": _plain(facts.queues),
        "traffic.json": _plain(history or ()),
    }


def _plain(descriptions: Any) -> list[dict[str, Any]]:
    def kept(fields: list[tuple[str, Any]]) -> dict[str, Any]:
        return {name: value for name, value in fields if name not in _LEFT_OUT}

    return [asdict(each, dict_factory=kept) for each in descriptions]


def _end_of(path: Path) -> str:
    """Whole lines, also of a pipe: `--log <(journalctl -u streamlog)`."""
    try:
        with path.open("rb") as file:
            data = file.read(4_096)
            if b"\0" in data:  # as at the start of every file that holds records
                raise CommandFailed(f"--log {path} is not text; give a node's log", EXIT_USAGE)
            if file.seekable():
                file.seek(max(0, file.seek(0, os.SEEK_END) - LOG_BYTES_MAX))
                data = file.read(LOG_BYTES_MAX)
            else:
                while more := file.read(LOG_BYTES_MAX):
                    data = (data + more)[-LOG_BYTES_MAX:]
    except OSError as error:
        raise CommandFailed(f"--log {path}: {error.strerror}", EXIT_USAGE) from error
    if len(data) == LOG_BYTES_MAX:
        data = data.partition(b"\n")[2]
    return data.decode(errors="backslashreplace")


def _settings(path: Path) -> dict[str, str]:
    """Without comments; nobody knows what stands under an unknown name, or in place of a path."""
    from streamlog.model.settings.node import NODE_SETTINGS
    from streamlog.node.process.resolved_settings import read_file

    return {
        key: value if key in NODE_SETTINGS and "password" not in key else REDACTED
        for key, value in read_file(path).items()
    }


def _zipped(parts: dict[str, Any]) -> bytes:
    from streamlog.node.process.logs import redacted

    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, part in parts.items():
            safe = redacted(part)
            archive.writestr(name, safe if isinstance(safe, str) else json.dumps(safe, indent=1))
    return content.getvalue()
