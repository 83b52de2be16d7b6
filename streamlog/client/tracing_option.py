"""Applies a client's `tracing` argument, and imports OpenTelemetry only if it is turned on."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, cast

from streamlog.client.connections.real_environment import build_environment
from streamlog.client.extras import require_extra
from streamlog.client.security import Security
from streamlog.client.transport import Environment

if TYPE_CHECKING:
    from streamlog.client.tracing import Tracing


def environment_with_tracing(
    tracing: object,
    bootstrap: tuple[str, ...],
    client_id: str,
    security: Security | None,
    environment: Environment | None,
) -> Environment:
    """Build a client object's `Environment`, with tracing on or off as its `tracing` argument says.

    With `tracing=None`, the object inherits the tracing of the `Client` that created it.
    """
    environment = build_environment(client_id, security, environment)
    if tracing is None:
        return environment
    if tracing is False:
        return replace(environment, tracing=None)
    require_extra("tracing", "opentelemetry", "opentelemetry.trace")
    from streamlog.client.tracing import Tracing

    return replace(environment, tracing=Tracing(tracing, client_id, bootstrap[0]))


def tracing_of(environment: Environment) -> Tracing | None:
    """Return a client's `Tracing`, or None if its tracing is off."""
    return cast("Tracing | None", environment.tracing)
