"""This target fuzzes the settings of nodes and topics, as text and in the TOML file.

Accepted settings must be unchanged after they are formatted and parsed again.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

from jepsen_like.fuzz.mutations import mutate_bytes, mutate_number, mutate_text
from jepsen_like.fuzz.runner import Check
from streamlog.model.command_failure import CommandFailed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.quantity import format_quantity, parse_quantity
from streamlog.model.settings.setting import ChoiceSetting, IntegerSetting, Setting
from streamlog.model.settings.topic import TOPIC_SETTINGS, TopicConfig
from streamlog.node.process.resolved_settings import resolve_settings
from streamlog.node.settings import replication_settings, store_settings

_SAMPLES: Final = {
    "bind": "[::1]:9092",
    "advertised": "node-1.example:9092",
    "operations.bind": "localhost:9100",
    "controllers": "1@127.0.0.1:9092,2@[fe80::1%1]:9093",
    "listeners": "inside=grpc@127.0.0.1:9094,outside=grpc@[::1]:9095/a.example:443",
    "oidc.issuer": "https://[::1]:8443/realms/a",
}
_FILE_BYTES_MAX: Final = 6_000
"""The file is small because tomllib's memory grows with the square of the dots in a key.

That is harmless in production, because only operators write the file.
"""
_TOML_VALUES: Final = ("0x10", "1_000", "1.5", "true", "2026-01-01", '["a"]', "[[1]]", "{a={b=1}}")


def prepare() -> Check:
    """Return the check, which uses a file in memory."""
    return partial(_check, Path(f"/proc/self/fd/{os.memfd_create('settings')}"))


def _check(path: Path, rng: Random) -> str:
    kind = rng.choice(("topic", "node", "file"))
    texts = _texts(rng, TOPIC_SETTINGS if kind == "topic" else NODE_SETTINGS)
    try:
        if kind == "topic":
            stored, topic = TopicConfig.from_stored(texts), TopicConfig.from_overrides(texts)
            assert TopicConfig.from_overrides(topic.overrides()) == topic == stored, texts
        else:
            path.write_bytes(_toml(rng, texts) if kind == "file" else b"")
            node = resolve_settings(texts if kind == "node" else {}, {}, path)
            again = NodeConfig.from_text({key: each.value for key, each in node.settings.items()})
            assert again == node.config, texts
            store_settings(node.config)
            replication_settings(node.config)
    except (CommandFailed, StreamlogError) as error:
        if isinstance(error, StreamlogError) and error.reason is not Reason.INVALID_CONFIG:
            raise
        return f"{kind} refused"
    return f"{kind} accepted"


def _texts(rng: Random, settings: Mapping[str, Setting[Any]]) -> dict[str, str]:
    """Return values for a few neighbouring settings, as those are validated against each other."""
    keys = list(settings)
    near = keys[rng.randrange(len(keys)) :][:8] + [key for key in _SAMPLES if key in settings]
    texts = {}
    for key in rng.choices(near, k=rng.randint(1, 4)):
        text = _sample(rng, settings[key])
        if rng.random() < 0.3:
            text = mutate_text(rng, text, "surrogateescape")
        texts[mutate_text(rng, key) if rng.random() < 0.02 else key] = text
    return texts


def _sample(rng: Random, setting: Setting[Any]) -> str:
    if isinstance(setting, IntegerSetting):
        number = mutate_number(rng, setting.default, setting.minimum, setting.maximum + 1)
        text = format_quantity(number, setting.unit)
        assert parse_quantity(text, setting.unit) == number, text
        return text
    if isinstance(setting, ChoiceSetting):
        return rng.choice(setting.choices)
    return _SAMPLES.get(setting.key) or rng.choice((setting.format(setting.default), "true"))


def _toml(rng: Random, texts: Mapping[str, str]) -> bytes:
    lines = []
    for key, text in texts.items():
        value = json.dumps(text)
        if rng.random() < 0.2:
            value = mutate_text(rng, rng.choice(_TOML_VALUES))
        lines.append(f"{key} = {value}\n")
    content = "".join(lines).encode()
    return (mutate_bytes(rng, content) if rng.random() < 0.4 else content)[:_FILE_BYTES_MAX]
