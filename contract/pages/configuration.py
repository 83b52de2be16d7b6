"""Renders `docs/reference/configuration.md` from the lists of settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.model.settings.quantity import format_quantity
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import IntegerSetting, Setting, format_for_display
from streamlog.model.settings.topic import TOPIC_SETTINGS

_HEAD = """# Configuration
<!-- This page is generated from streamlog/model/settings. -->

This page lists the settings of [topics](#topics), [queues](#queues) and [nodes](#nodes).

You can write times and sizes with units. A number without a unit is in the unit of the setting's name, such as
milliseconds for `retention.ms`.

| kind of value | units | examples |
|---|---|---|
| Time | `ms`, `s`, `m`, `h`, `d`, `w` | `7d`, `1h30m` |
| Size | `KiB`, `MiB`, `GiB` and so on are powers of 1,024. `KB`, `MB`, `GB` and so on are powers of 1,000. | `64MiB`, `1GB` |

Where the allowed values include `unlimited`, that word removes the limit. JSON output uses plain numbers, and tables show units.

An invalid value is refused with an error that names the allowed range. For an unknown setting, the error suggests similar names.
"""

_TOPICS = """## Topics
Set these with `streamlog topic create`, and change them at any time with `streamlog topic alter`. No restart is needed.
"""

_QUEUES = """## Queues
Set these with `streamlog queue create`, and change them with `streamlog queue alter`, even while workers run.
[The guide to queues](../developers/queues.md) explains leases, ordering and priorities.
"""

_NODES = """## Nodes
You can give each setting of `streamlog server` in three ways. Options override environment variables, which override the file.

| source | example |
|---|---|
| An option | `--election-timeout-ms 2s` |
| An environment variable | `STREAMLOG_ELECTION_TIMEOUT_MS=2s` |
| The TOML file that `--config` names | `election.timeout.ms = "2s"` |

An unknown option, or an unknown key in the file, is an error. An unknown `STREAMLOG_` variable causes only a warning, because
it may be meant for another program or release.

A setting that is marked **live** can change without a restart. Edit the file and send the node SIGHUP, for example with
`systemctl reload streamlog`. The node logs the result:

| log event | meaning |
|---|---|
| `settings_changed` | These settings have taken effect. |
| `settings_need_restart` | These settings take effect at the next start. |
| `settings_refused` | The file is invalid, and nothing has changed. |
"""

_NODE_SECTIONS = {
    "node.id": "Identity and addresses",
    "certs.dir": "TLS",
    "authentication": "Authentication and audit log",
    "heartbeat.interval.ms": "Replication",
    "disk.reserve.bytes": "Journal, checkpoints and snapshots",
    "default.partitions": "Defaults for new topics",
    "groups.partitions": "Consumer groups and coordinators",
    "message.bytes": "Limits and timeouts",
    "retention.check.ms": "Background work",
}
"""The title of each section, by the key of its first setting in `NodeConfig`."""


def render() -> str:
    """Return the page as Markdown."""
    parts = [_HEAD, _TOPICS, _table(TOPIC_SETTINGS), _QUEUES, _table(QUEUE_SETTINGS), _NODES]
    sections: dict[str, dict[str, Setting[Any]]] = {}
    title = ""
    for key, setting in NODE_SETTINGS.items():
        title = _NODE_SECTIONS.get(key, title)
        sections.setdefault(title, {})[key] = setting
    parts += [f"### {title}\n\n{_table(settings)}" for title, settings in sections.items()]
    return "\n".join(parts)


def _table(settings: Mapping[str, Setting[Any]]) -> str:
    rows = [
        f"| `{key}` | {format_for_display(settings, key, setting.format(setting.default)) or '(empty)'} |"
        f" {_allowed(setting)} |"
        f" {setting.documentation}{' **live**' if setting.live else ''} |"
        for key, setting in settings.items()
    ]
    return "\n".join(["| key | default | allowed | meaning |", "|---|---|---|---|", *rows, ""])


def _allowed(setting: Setting[Any]) -> str:
    """Return the allowed values, with times and sizes in readable units only."""
    if not isinstance(setting, IntegerSetting):
        return setting.allowed_values
    low, high = (format_quantity(end, setting.unit) for end in (setting.minimum, setting.maximum))
    unlimited = "" if setting.unlimited is None else f", or unlimited ({setting.unlimited})"
    return f"{low} to {high}{unlimited}"
