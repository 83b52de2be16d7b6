"""Validates the names and definitions of queues."""

from __future__ import annotations

import re
from copy import deepcopy
from typing import Final

from streamlog.cluster.metadata.checks import check_topic_name
from streamlog.model.access.entries import Operation
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.record_filter import check_filter
from streamlog.model.settings.queue import QUEUE_SETTINGS, QueueConfig
from streamlog.model.settings.setting import invalid_value_error, unknown_key_error
from streamlog.queues.v1.leader_service_pb2 import Permission
from streamlog.v1.queue_service_pb2 import AlterQueueRequest, QueueDefinition

BINDINGS_MAX: Final = 64
DEFINITION_BYTES_MAX: Final = 64 << 10
DEAD_LETTER_TOPIC: Final = "dead.letter.topic"
HOLD_RETENTION: Final = "hold.retention"
_OWNER_SETTINGS: Final = (DEAD_LETTER_TOPIC, "dead.letter.expired", HOLD_RETENTION)
"""The queue settings whose effect needs the owner's permissions, such as the dead-letter topic."""
_VALID_NATIVE_QUEUE_NAME_PATTERN: Final = re.compile("[a-zA-Z0-9._-]{1,200}")


def check_queue_name(name: str) -> None:
    """Raise INVALID_REQUEST unless the name is valid."""
    if not _VALID_NATIVE_QUEUE_NAME_PATTERN.fullmatch(name):
        error_message = (
            f"queue name {name[:255]!a} is not allowed: 1 to 200 characters of [a-zA-Z0-9._-]"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)


def check_range(name: str, value: int, minimum: int, maximum: int) -> None:
    """Raise INVALID_REQUEST unless `minimum <= value <= maximum`."""
    if not minimum <= value <= maximum:
        error_message = f"{name} is {value}, allowed are {minimum} to {maximum}"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)


def bound_topics(definition: QueueDefinition) -> list[str]:
    """Return the topics that the queue reads, without duplicates."""
    return list(dict.fromkeys(binding.topic for binding in definition.bindings))


def referenced_topics(definition: QueueDefinition) -> list[str]:
    """Return the topics that the queue reads, and its dead-letter topic."""
    dead_letter_topic = definition.settings.get(DEAD_LETTER_TOPIC)
    return bound_topics(definition) + ([dead_letter_topic] if dead_letter_topic else [])


def required_permissions(definition: QueueDefinition) -> list[Permission]:
    """Return the permissions that a user needs to create or alter a queue with this valid definition."""
    topics = bound_topics(definition)
    permissions = [Permission(operation=Operation.READ, topic=name) for name in topics]
    if dead_letter_topic := definition.settings.get(DEAD_LETTER_TOPIC):
        permissions.append(Permission(operation=Operation.WRITE, topic=dead_letter_topic))
    if HOLD_RETENTION in definition.settings:
        permissions += (
            Permission(operation=Operation.ALTER_CONFIGS, topic=name) for name in topics
        )
    return permissions


def changes_owner(old_definition: QueueDefinition, new_definition: QueueDefinition) -> bool:
    """Return whether altering a queue's definition makes the user who does so the queue's owner.

    That is the case if the change affects what the queue reads, writes or retains. Other changes keep
    the owner, because an administrator who only pauses a queue would otherwise lend it an
    administrator's permissions.
    """
    return old_definition.bindings != new_definition.bindings or any(
        old_definition.settings.get(key) != new_definition.settings.get(key)
        for key in _OWNER_SETTINGS
    )


def validated_definition(definition: QueueDefinition) -> QueueDefinition:
    """Validate a definition and return it with normalized settings. Raises StreamlogError."""
    check_range("the definition's size in bytes", definition.ByteSize(), 0, DEFINITION_BYTES_MAX)
    check_range("the number of bindings", len(definition.bindings), 1, BINDINGS_MAX)
    config = QueueConfig.from_overrides(definition.settings)
    for name in referenced_topics(definition):
        check_topic_name(name)
        check_not_internal(name)
    for binding in definition.bindings:
        check_filter(binding.filter)
    if config.dead_letter_topic in bound_topics(definition):
        allowed_values = "a topic that the queue does not read"
        raise invalid_value_error(DEAD_LETTER_TOPIC, config.dead_letter_topic, allowed_values)
    if config.dead_letter_expired and not config.dead_letter_topic:
        raise invalid_value_error("dead.letter.expired", "true", f"only with a {DEAD_LETTER_TOPIC}")
    return QueueDefinition(
        bindings=definition.bindings, settings=config.overrides(), labels=definition.labels
    )


def altered_definition(
    old_definition: QueueDefinition, request: AlterQueueRequest
) -> QueueDefinition:
    """Apply the request to a copy of the definition and validate it. Raises StreamlogError."""
    new_definition = deepcopy(old_definition)
    for key in request.reset_settings:
        if key not in QUEUE_SETTINGS:
            raise unknown_key_error(key, QUEUE_SETTINGS, "a queue")
        if key in new_definition.settings:
            del new_definition.settings[key]
    for key in request.remove_labels:
        if key in new_definition.labels:
            del new_definition.labels[key]
    if request.definition.bindings:
        new_definition.ClearField("bindings")
    new_definition.MergeFrom(request.definition)
    return validated_definition(new_definition)
