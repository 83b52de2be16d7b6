"""Writes logins, refusals and changes to the audit log. Refusals also go to the node's log.

Every change gets its own line. Identical logins and refusals are aggregated per minute: the first
is written at once, and the number of repeats at the end of the minute. A caller therefore can
neither fill the disk with them nor hide what others do.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from itertools import islice
from typing import Any, Final

from google.protobuf.message import Message

from replication.ports import Clock, IncomingCall
from streamlog.model.redaction import REDACTED, is_secret_name, redact_and_truncate

AGGREGATION_INTERVAL_MS: Final = 60_000
DISTINCT_EVENTS_MAX: Final = 1_000
"""The most distinct audit events logged per kind, principal and minute. The rest are only counted."""
TEXT_CHARACTERS_MAX: Final = 600
LOGGED_ITEMS_PER_FIELD_MAX: Final = 1_000
"""The most items that the audit log shows of one list or map in a request."""

_AuditEventFields = tuple[tuple[str, str], ...]
_LOG = logging.getLogger(__name__)


def caller_host(call: IncomingCall) -> str:
    """Return the caller's host, without the port."""
    host, _, port = call.peer.rpartition(":")
    return host if port.isdigit() else call.peer


class AccessAudit:
    """Writes a node's logins, access denials and administrative changes to the audit log.

    Repeated logins and denials are aggregated per minute. The callback `write` outputs each event.
    """

    def __init__(
        self, node_id: int, clock: Clock, write: Callable[[Mapping[str, object]], None] | None
    ) -> None:
        self._node_id = node_id
        self._clock = clock
        self._write_event = write
        self._repeat_counts: dict[tuple[str, str], Counter[_AuditEventFields]] = {}

    def record_login(self, call: IncomingCall, principal: str, mechanism: str, key_id: str) -> None:
        """Record a successful login."""
        self._write_unless_repeated(
            "login", call, principal=principal, mechanism=mechanism, key_id=key_id
        )

    def record_refusal(self, event: str, call: IncomingCall, principal: str, reason: str) -> None:
        """Record a failed login or a denied call. `reason` may have details hidden from the client."""
        if self._write_unless_repeated(event, call, principal, method=call.method, reason=reason):
            _LOG.warning(
                "access_refused",
                extra={
                    "principal": principal,
                    "method": call.method,
                    "peer": call.peer,
                    "reason": reason,
                },
            )

    def record_change(
        self, call: IncomingCall, request: Message | Mapping[str, object], outcome: str
    ) -> None:
        """Record an administrative request and its outcome, unless the request was only a dry run."""
        if self._write_event is not None and not any(
            getattr(request, dry_run_field_name, False)
            for dry_run_field_name in ("validate_only", "dry_run")
        ):
            fields = _event_fields(call, principal=str(call.principal), method=call.method)
            self._write("change", fields, request=_to_redacted_json(request), outcome=outcome)

    def flush(self) -> None:
        """Write how often each login or denial was repeated since the last flush, and start over."""
        repeat_counts = self._repeat_counts
        self._repeat_counts = {}
        for (event, _), repeat_counts_by_fields in repeat_counts.items():
            for fields, repeat_count in repeat_counts_by_fields.items():
                if repeat_count:
                    self._write(event, fields, repeated=repeat_count)

    def _write_unless_repeated(
        self, event: str, call: IncomingCall, principal: str, **field_values: str
    ) -> bool:
        """Write the event, or only count it if it is a repeat. Return whether it was written."""
        fields = _event_fields(call, principal=principal, **field_values)
        repeat_counts_by_fields = self._repeat_counts.setdefault((event, principal), Counter())
        if fields in repeat_counts_by_fields or len(repeat_counts_by_fields) >= DISTINCT_EVENTS_MAX:
            repeat_counts_by_fields[
                fields if fields in repeat_counts_by_fields else (("principal", principal),)
            ] += 1
            return False
        repeat_counts_by_fields[fields] = 0
        self._write(event, fields, client_id=_redacted_text(call.client_id))
        return True

    def _write(self, event: str, fields: _AuditEventFields, **more: object) -> None:
        if self._write_event is not None:
            moment = datetime.fromtimestamp(self._clock.wall_ms() / 1_000, UTC)
            timestamp_text = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
            self._write_event(
                {
                    "time": timestamp_text,
                    "event": event,
                    "node_id": self._node_id,
                    **dict(fields),
                    **more,
                }
            )


def _redacted_text(text: str) -> str:
    return redact_and_truncate(text, TEXT_CHARACTERS_MAX)


def _event_fields(call: IncomingCall, **values: str) -> _AuditEventFields:
    values |= {"listener": call.listener, "address": caller_host(call)}
    return tuple((key, _redacted_text(value)) for key, value in values.items() if value)


def _to_redacted_json(value: Any, field: Any = None) -> object:
    """Convert a request to a JSON value of bounded size for the audit log, without its secrets.

    Fields of type bytes are left out, because all of the cluster's own secrets have that type.
    Passwords in URLs are redacted, and so are map values whose key looks like the name of a secret.
    """
    match value:
        case Message():
            visible_fields = (
                field_and_value
                for field_and_value in value.ListFields()
                if field_and_value[0].type != field_and_value[0].TYPE_BYTES
            )
            return {
                field.name: _to_redacted_json(field_value, field)
                for field, field_value in visible_fields
            }
        case str():
            return _redacted_text(value)
        case int():
            enum_value = field and field.enum_type and field.enum_type.values_by_number.get(value)
            return enum_value.name if enum_value else value
        case float():
            return value if math.isfinite(value) else str(value)
        case Mapping():
            return {
                _to_redacted_json(key): REDACTED
                if is_secret_name(str(key))
                else _to_redacted_json(value[key])
                for key in sorted(islice(value, LOGGED_ITEMS_PER_FIELD_MAX))
            }
        case _:
            overflow_note = (
                [f"and {len(value) - LOGGED_ITEMS_PER_FIELD_MAX} more"]
                if len(value) > LOGGED_ITEMS_PER_FIELD_MAX
                else []
            )
            return [
                *(
                    _to_redacted_json(element, field)
                    for element in value[:LOGGED_ITEMS_PER_FIELD_MAX]
                ),
                *overflow_note,
            ]
