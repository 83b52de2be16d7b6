"""Validates and reads the arguments of exchanges, queues and bindings, which have RabbitMQ's names.

Unknown arguments are kept and have no effect, as in RabbitMQ. The functions raise
StreamlogError(INVALID_REQUEST) for a known argument with a wrong value, and for one that would change
what RabbitMQ delivers or drops but could have no effect here.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple

from streamlog.model.cluster_version import VERSION_WITH_DELAYED_RETRIES, VERSION_WITH_STREAMS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.names import check_name
from streamlog.model.messaging.values import DEPTH_MAX, Table, to_json_value
from streamlog.model.settings.queue import DURATION_MS_MAX

ARGUMENTS_BYTES_MAX: Final = 16 << 10
TTL_MS_MAX: Final = 315_360_000_000
CONSUMER_TIMEOUT_MS: Final = 30 * 60_000
LOCK_DURATION_MS: Final = 60_000
LOCK_DURATION_MS_MAX: Final = 5 * 60_000
QUORUM_DELIVERY_LIMIT: Final = 20
EXCHANGE_TYPES: Final = ("direct", "fanout", "topic", "headers")
DELAYED_EXCHANGE_TYPE: Final = "x-delayed-message"
DELAY_HEADER: Final = "x-delay"

_DURATION_ARGUMENTS: Final = (
    *("x-message-ttl", "x-expires", "x-consumer-timeout", "x-lock-duration"),
    *("x-delayed-retry-min", "x-delayed-retry-max"),
)
_STREAM_CONSUMER_ARGUMENTS: Final = (
    "x-stream-offset",
    "x-stream-filter",
    "x-stream-match-unfiltered",
)
_AllowedValues = range | tuple[str, ...] | type
SERVICE_BUS_ARGUMENTS: Final[Mapping[str, _AllowedValues]] = {
    "x-lock-duration": range(1, LOCK_DURATION_MS_MAX + 1),
    "x-requires-session": bool,
    "x-dead-letter-expired": bool,
}
"""The queue arguments for Service Bus. Before cluster version 16, they were stored unchecked."""
_RETRY_ARGUMENTS: Final[Mapping[str, _AllowedValues]] = {
    "x-delayed-retry-type": ("disabled", "all", "failed", "returned"),
    "x-delayed-retry-min": range(DURATION_MS_MAX + 1),
    "x-delayed-retry-max": range(1 << 63),
}
"""The allowed values of RabbitMQ 4.3's queue arguments for delayed retries.

Before cluster version 17, these arguments were stored unchecked.
"""
ARGUMENT_VERSIONS: Final = {
    **dict.fromkeys(SERVICE_BUS_ARGUMENTS, VERSION_WITH_STREAMS),
    **dict.fromkeys(_RETRY_ARGUMENTS, VERSION_WITH_DELAYED_RETRIES),
}
"""The cluster version that a new queue needs for each Service Bus or retry argument."""
_QUEUE_ARGUMENTS: Final[Mapping[str, _AllowedValues]] = {
    "x-queue-type": ("classic", "quorum"),
    "x-message-ttl": range(TTL_MS_MAX + 1),
    "x-expires": range(1, TTL_MS_MAX + 1),
    "x-max-length": range(1 << 63),
    "x-max-length-bytes": range(1 << 63),
    "x-overflow": ("drop-head", "reject-publish", "reject-publish-dlx"),
    "x-dead-letter-exchange": str,
    "x-dead-letter-routing-key": str,
    "x-max-priority": range(256),
    "x-single-active-consumer": bool,
    "x-delivery-limit": range(-1, 1 << 63),
    "x-consumer-timeout": range(1, 1 << 63),
    **SERVICE_BUS_ARGUMENTS,
    **_RETRY_ARGUMENTS,
}
"""The arguments of a queue, in the order of the fields of QueueOptions."""


class QueueOptions(NamedTuple):
    """A queue's parsed `x-` arguments. None stands for no limit, or for no dead-lettering."""

    type: str = "classic"
    message_ttl_ms: int | None = None
    expires_ms: int | None = None
    max_length: int | None = None
    max_length_bytes: int | None = None
    overflow: str = "drop-head"
    dead_letter_exchange: str | None = None
    dead_letter_routing_key: str | None = None
    max_priority: int = 0
    single_active_consumer: bool = False
    delivery_limit: int = -1
    """How often a message may be returned to the queue, or -1 for no limit."""
    consumer_timeout_ms: int = CONSUMER_TIMEOUT_MS
    lock_duration_ms: int = LOCK_DURATION_MS
    """How long a Service Bus client holds a message or a session before it must renew the lock."""
    requires_session: bool = False
    dead_letter_expired: bool = True
    """Whether expired messages go to the dead-letter exchange. Otherwise they are dropped."""
    retry_type: str | None = None
    """Which requeued messages wait before their next delivery: "all", "failed", "returned" or "disabled".

    This is `x-delayed-retry-type`. If it is set, only failed deliveries count as delivery attempts.
    """
    retry_min_ms: int = 0
    retry_max_ms: int = DURATION_MS_MAX

    def retry_delay_ms(self, failure_count: int, *, has_failed: bool) -> int:
        """Return how long a requeued message waits before its next delivery.

        `failure_count` counts the message's failed deliveries, including this one if it has failed.
        """
        if self.retry_type not in ("all", "failed" if has_failed else "returned"):
            return 0
        return min(self.retry_min_ms * max(1, failure_count), self.retry_max_ms, DURATION_MS_MAX)

    def by_argument_name(self) -> dict[str, object]:
        """Return the options as a dict whose keys are the names of the `x-` arguments."""
        return dict(zip(_QUEUE_ARGUMENTS, self, strict=True))


class ExchangeOptions(NamedTuple):
    """An exchange's parsed type and arguments."""

    matching_type: str
    """The type by which messages are matched. For a delayed exchange, this is `x-delayed-type`."""
    alternate_exchange: str | None


class ConsumerArguments(NamedTuple):
    """A consumer's parsed `x-` arguments."""

    priority: int
    timeout_ms: int | None
    """The consumer's own acknowledgement timeout, or None if the queue's timeout applies."""


def serialize_arguments(arguments: Table | None) -> str:
    """Serialize arguments as the canonical JSON that the catalog stores."""
    text = json.dumps(to_json_value(arguments or {}), sort_keys=True, separators=(",", ":"))
    if len(text) > ARGUMENTS_BYTES_MAX:
        error_message = (
            f"the arguments have {len(text):,} bytes, and the limit is {ARGUMENTS_BYTES_MAX:,}"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return text


def parse_arguments(text: str) -> Table:
    """Return the arguments that an operator has given as a JSON object, or as empty text."""
    with suppress(ValueError, RecursionError):
        arguments = json.loads(text or "{}") if len(text) <= 2 * ARGUMENTS_BYTES_MAX else None
        if isinstance(arguments, dict) and _nesting_depth(arguments) <= DEPTH_MAX:
            return arguments
    raise StreamlogError(
        Reason.INVALID_REQUEST,
        f"the arguments {text[:60]!r} must be a JSON object of at most {ARGUMENTS_BYTES_MAX:,} bytes"
        f" and {DEPTH_MAX} levels",
    )


def _nesting_depth(value: object) -> int:
    if not isinstance(value, dict | list):
        return 0
    return 1 + max(
        map(_nesting_depth, value.values() if isinstance(value, dict) else value), default=0
    )


@lru_cache(maxsize=256)
def queue_options(arguments: str) -> QueueOptions:
    """Parse a queue's serialized arguments. Invalid ones that an older release stored are ignored."""
    values = json.loads(arguments)
    for name, allowed_values in (*SERVICE_BUS_ARGUMENTS.items(), *_RETRY_ARGUMENTS.items()):
        try:
            checked_argument(values, name, allowed_values)
        except StreamlogError:
            del values[name]
    delivery_limit = QUORUM_DELIVERY_LIMIT if values.get("x-queue-type") == "quorum" else -1
    defaults = QueueOptions(delivery_limit=delivery_limit).by_argument_name()
    options = QueueOptions._make(
        checked_argument(values, name, allowed_values, defaults[name])
        for name, allowed_values in _QUEUE_ARGUMENTS.items()
    )
    if options.dead_letter_routing_key is not None and options.dead_letter_exchange is None:
        raise _invalid_argument_error(
            "x-dead-letter-routing-key", "it also needs x-dead-letter-exchange"
        )
    return options


def check_new_queue(arguments: str, *, is_transient: bool) -> None:
    """Raise INVALID_REQUEST if a new queue's arguments are invalid or do not fit together.

    These checks are not applied to existing queues.
    """
    values = json.loads(arguments)
    options = queue_options(arguments)
    for name in ARGUMENT_VERSIONS:
        checked_argument(values, name, _QUEUE_ARGUMENTS[name])
    if options.requires_session and (
        is_transient or options.max_priority or options.single_active_consumer
    ):
        reason = "it needs a durable queue without x-max-priority and x-single-active-consumer"
        raise _invalid_argument_error("x-requires-session", reason)
    if options.retry_type and (is_transient or options.requires_session):
        raise _invalid_argument_error(
            "x-delayed-retry-type",
            "it needs a stored queue, which is not exclusive, without x-requires-session",
        )
    if options.retry_type not in (None, "disabled") and "x-delayed-retry-min" not in values:
        raise _invalid_argument_error("x-delayed-retry-type", "it also needs x-delayed-retry-min")
    if "x-max-age" in values:
        raise _invalid_argument_error("x-max-age", "it applies only to streams; use x-message-ttl")


def parse_consumer_arguments(arguments: Table) -> ConsumerArguments:
    """Parse a consumer's priority and its own acknowledgement timeout. Raises INVALID_REQUEST."""
    for name in filter(arguments.__contains__, _STREAM_CONSUMER_ARGUMENTS):
        raise _invalid_argument_error(
            name, "it applies only to streams, and a queue delivers all its messages"
        )
    priority = checked_argument(arguments, "x-priority", range(-(1 << 63), 1 << 63), 0)
    return ConsumerArguments(
        priority, checked_argument(arguments, "x-consumer-timeout", range(1, 1 << 63))
    )


def check_expiration(text: str) -> None:
    """Validate the expiration that a client has given a message."""
    if not (text.isascii() and text.isdigit() and int(text) <= TTL_MS_MAX):
        error_message = f"invalid expiration {text!a}: it must be 0 to {TTL_MS_MAX:,} milliseconds"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)


def _invalid_argument_error(name: str, reason: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, f"invalid arg '{name}': {reason}")


@lru_cache(maxsize=256)
def exchange_options(exchange_type: str, arguments: str) -> ExchangeOptions:
    """Return the type by which an exchange matches messages, and its alternate exchange."""
    values = {"x-delayed-type": None, **json.loads(arguments)}
    if exchange_type == DELAYED_EXCHANGE_TYPE:
        exchange_type = checked_argument(values, "x-delayed-type", EXCHANGE_TYPES)
    elif exchange_type not in EXCHANGE_TYPES:
        error_message = f"unknown exchange type {exchange_type!a}; use {', '.join(EXCHANGE_TYPES)} or {DELAYED_EXCHANGE_TYPE}"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return ExchangeOptions(exchange_type, checked_argument(values, "alternate-exchange", str))


def parse_header_binding(arguments: str) -> tuple[bool, dict[str, Any]]:
    """Parse a headers binding. Return whether all its headers must match, and those headers."""
    values = json.loads(arguments)
    match_mode = checked_argument(
        values, "x-match", ("all", "any", "all-with-x", "any-with-x"), "all"
    )
    values.pop("x-match", None)
    headers_to_match = {
        name: value
        for name, value in values.items()
        if match_mode.endswith("-x") or not name.startswith("x-")
    }
    return match_mode.startswith("all"), headers_to_match


def checked_argument(
    arguments: Mapping[str, Any], name: str, allowed_values: _AllowedValues, default: object = None
) -> Any:
    """Return an argument's value, or the default if it is absent. Raises INVALID_REQUEST.

    `allowed_values` is a range of integers, a tuple of permitted strings, or a type.
    """
    if name not in arguments:
        return default
    value = to_json_value(arguments[name])
    if isinstance(allowed_values, range):
        is_valid = type(value) is int and value in allowed_values
        allowed_description = (
            f"an integer from {allowed_values.start:,} to {allowed_values.stop - 1:,}"
        )
        if name in _DURATION_ARGUMENTS:
            allowed_description += ", in milliseconds"
    elif isinstance(allowed_values, tuple):
        is_valid = value in allowed_values
        allowed_description = f"one of {', '.join(allowed_values)}"
    else:
        is_valid = type(value) is allowed_values
        allowed_description = "text" if allowed_values is str else "true or false"
    if not is_valid:
        raise _invalid_argument_error(
            name, f"it is {json.dumps(value)[:60]}, but must be {allowed_description}"
        )
    if allowed_values is str:
        check_name(name, value)
    return value
