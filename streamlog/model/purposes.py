"""Handles the topic setting `purpose`, which says whether a topic stores a queue or a Redis stream.

Topics from before cluster version 18 lack the setting. Their purpose is inferred from the unusual
segment sizes with which they were created. Raising the cluster version, or restoring such a topic,
gives it the setting.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from streamlog.model.messaging.names import STORED_PREFIX
from streamlog.model.settings.topic import (
    GENERAL_PURPOSE,
    PURPOSE,
    QUEUE_PURPOSE,
    STREAM_PURPOSE,
    TopicConfig,
)

_SEGMENT_BYTES_BY_PURPOSE: Final = {QUEUE_PURPOSE: 15 << 20, STREAM_PURPOSE: 31 << 20}


def settings_for_purpose(purpose: str, *, is_known: bool) -> dict[str, str]:
    """Return the settings of a new topic that stores a queue or a stream.

    `is_known` says whether all nodes know the setting `purpose`.
    """
    settings = {"retention.ms": "-1", "retention.bytes": "-1"}
    settings["segment.bytes"] = str(_SEGMENT_BYTES_BY_PURPOSE[purpose])
    return settings | {PURPOSE: purpose} if is_known else settings


def infer_purpose(name: str, config: TopicConfig) -> str:
    """Return whether a topic is for general use, or stores a queue or a stream.

    A topic that predates the setting `purpose` is recognized by its name and segment size.
    """
    if config.purpose != GENERAL_PURPOSE:
        return config.purpose
    if config.segment_bytes == _SEGMENT_BYTES_BY_PURPOSE[QUEUE_PURPOSE] and name.startswith(
        STORED_PREFIX
    ):
        return QUEUE_PURPOSE
    return (
        STREAM_PURPOSE
        if config.segment_bytes == _SEGMENT_BYTES_BY_PURPOSE[STREAM_PURPOSE]
        else GENERAL_PURPOSE
    )


def with_inferred_purpose(name: str, settings: Mapping[str, str]) -> dict[str, str]:
    """Return a topic's settings with the setting `purpose` added, if one can be inferred."""
    purpose = infer_purpose(name, TopicConfig.from_stored(settings))
    return {**settings} if purpose == GENERAL_PURPOSE else {**settings, PURPOSE: purpose}


def without_inferable_purpose(name: str, settings: Mapping[str, str]) -> dict[str, str]:
    """Return a topic's settings without `purpose` if the other settings imply it.

    Older releases, which do not know `purpose`, can then accept the settings.
    """
    other_settings = {key: text for key, text in settings.items() if key != PURPOSE}
    return (
        other_settings if with_inferred_purpose(name, other_settings) == settings else {**settings}
    )
