"""Collects the diagnostics that another person needs to find a fault, for `streamlog debug bundle`.

The bundle requests nothing that holds credentials. Fields in which applications may have stored
their own data are left out by name, and all text is redacted like the nodes' logs.
"""

from __future__ import annotations

import asyncio
import io
import json
import os
import platform
import zipfile
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

from streamlog.client import Client
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.redaction import REDACTED
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.model.settings.quantity import MIB
from streamlog.model.version import VERSION
from streamlog.node.process.logs import redacted
from streamlog.node.process.resolved_settings import read_settings_file
from streamlog.tools.doctor import Finding
from streamlog.tools.doctor.checks import run_checks
from streamlog.tools.doctor.survey import DoctorSurvey

LOG_BYTES_MAX: Final = 8 * MIB
"""A bundle holds at most this many bytes from the end of each log."""
_OMITTED_FIELDS: Final = frozenset({"metadata", "labels", "key", "all_of", "any_of", "none_of"})
"""The fields that are omitted: the metadata of committed offsets, and labels and filters of queues."""


async def collect_bundle(
    client_options: Mapping[str, Any],
    collected_at: str,
    format_findings: Callable[[list[Finding]], str],
) -> dict[str, Any]:
    """Collect a cluster's diagnostics, and return them by their file names in the ZIP archive."""
    async with Client(**client_options) as client:
        async with DoctorSurvey.of(client) as survey:
            cluster_facts = await survey.everything()
        async with DoctorSurvey.of(client) as extra_survey:
            topic_names = [topic.name for topic in cluster_facts.topics]
            admin = extra_survey.admin
            topics = await extra_survey.request_each("topic", topic_names, admin.describe_topic)
            moves = None
            history = None
            if cluster_facts.cluster is not None:
                moves, history = await asyncio.gather(
                    extra_survey.request("moves", admin.list_moves),
                    extra_survey.request("traffic", admin.metric_history),
                )
    findings = run_checks(cluster_facts)
    return {
        "findings.txt": format_findings(findings) + "\n",
        "manifest.json": {
            "collected_at": collected_at,
            "version": VERSION,
            "python": platform.python_version(),
            "platform": platform.platform(),
            "bootstrap": client_options["bootstrap"],
            "principal": cluster_facts.principal,
            "not_collected": _to_dicts([*cluster_facts.gaps, *extra_survey.gaps]),
        },
        "findings.json": _to_dicts(findings),
        "cluster.json": cluster_facts.cluster and asdict(cluster_facts.cluster),
        "nodes.json": _to_dicts(cluster_facts.health_reports),
        "replicas.json": _to_dicts(cluster_facts.stored.values()),
        "topics.json": [
            asdict(topic) | {"config": {setting.key: setting.value for setting in topic.config}}
            for topic in topics.values()
        ],
        "moves.json": _to_dicts(moves or ()),
        "groups.json": _to_dicts(cluster_facts.groups),
        "queues.json": _to_dicts(cluster_facts.queues),
        "traffic.json": _to_dicts(history or ()),
    }


def _to_dicts(descriptions: Any) -> list[dict[str, Any]]:
    def kept(fields: list[tuple[str, Any]]) -> dict[str, Any]:
        return {name: value for name, value in fields if name not in _OMITTED_FIELDS}

    return [asdict(description, dict_factory=kept) for description in descriptions]


def log_tail(path: Path) -> str:
    """Return the last whole lines of a log, which may be a pipe: `--log <(journalctl -u streamlog)`."""
    try:
        with path.open("rb") as file:
            tail = file.read(4_096)
            if b"\0" in tail:  # Every file that holds records has a null byte near its start.
                raise CommandFailed(f"--log {path} is not text; give a node's log", EXIT_USAGE)
            if file.seekable():
                file.seek(max(0, file.seek(0, os.SEEK_END) - LOG_BYTES_MAX))
                tail = file.read(LOG_BYTES_MAX)
            else:
                while chunk := file.read(LOG_BYTES_MAX):
                    tail = (tail + chunk)[-LOG_BYTES_MAX:]
    except OSError as error:
        raise CommandFailed(f"--log {path}: {error.strerror}", EXIT_USAGE) from error
    if len(tail) == LOG_BYTES_MAX:
        tail = tail.partition(b"\n")[2]
    return tail.decode(errors="backslashreplace")


def read_redacted_settings(path: Path) -> dict[str, str]:
    """Return the settings of a configuration file, without its comments.

    Unknown settings and those about passwords are redacted, because they may hold secrets.
    """
    return {
        key: value if key in NODE_SETTINGS and "password" not in key else REDACTED
        for key, value in read_settings_file(path).items()
    }


def zip_bundle(contents_by_file_name: dict[str, Any]) -> bytes:
    """Return a ZIP archive with a file for each entry of `contents_by_file_name`, with secrets redacted.

    An entry that is not a string is written as JSON.
    """
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, file_content in contents_by_file_name.items():
            redacted_content = redacted(file_content)
            archive.writestr(
                name,
                redacted_content
                if isinstance(redacted_content, str)
                else json.dumps(redacted_content, indent=1),
            )
    return content.getvalue()
