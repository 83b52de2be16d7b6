"""The production `Environment`: gRPC, the system's clocks and its random numbers."""

from __future__ import annotations

import asyncio
import os
import random
import time
from dataclasses import replace

from streamlog.client.arguments import check_text
from streamlog.client.connections.shared_channels import SharedChannels
from streamlog.client.connections.threads import run_in_daemon_thread
from streamlog.client.connections.tls import TlsFiles
from streamlog.client.security import Security
from streamlog.client.transport import Environment


class SystemClock:
    """The running loop's time and the system's wall clock."""

    def monotonic_ms(self) -> float:
        """Return the running event loop's time in milliseconds."""
        return asyncio.get_running_loop().time() * 1000

    def wall_ms(self) -> int:
        """Return the Unix time in milliseconds."""
        return time.time_ns() // 1_000_000


class BootTimeClock(SystemClock):
    """A clock that also counts the time during which the machine was suspended."""

    _SOURCE = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)

    def monotonic_ms(self) -> float:
        """Return the milliseconds since the machine booted."""
        return time.clock_gettime(self._SOURCE) * 1000


def real_environment(client_id: str = "", tls: TlsFiles | None = None) -> Environment:
    """Return an environment with gRPC, threads, and the system's clocks and random numbers."""
    check_text(client_id=client_id)
    # This import is late because the simulator does not need gRPC.
    from streamlog.client.connections.grpc_transport import GrpcConnector

    connector = GrpcConnector(client_id, tls)
    return Environment(
        connector, SystemClock(), random.SystemRandom(), BootTimeClock(), run_in_daemon_thread
    )


def build_environment(
    client_id: str, security: Security | None, environment: Environment | None
) -> Environment:
    """Return the `Environment` (transport and clocks) of a client, with its TLS and login applied.

    Without `environment`, real gRPC and the system's clocks are used. If `security` is None too, it is
    read from environment variables. Raises TypeError or ValueError for invalid or conflicting
    arguments.
    """
    if security is None:
        if environment is not None:
            return environment
        security = Security.from_variables(os.environ)
    if not isinstance(security, Security):
        raise TypeError(f"security is of type {type(security).__name__}; give a Security")
    if environment is None:
        files = (security.ca_file, security.cert_file, security.key_file)
        environment = real_environment(client_id, TlsFiles(*files) if security.uses_tls else None)
    elif isinstance(environment.connector, SharedChannels):
        raise ValueError("objects of a Client share its security; pass it to the Client")
    elif security.uses_tls:
        raise ValueError("security asks for TLS, but the environment brings its own transport")
    if not (security.user or security.token or security.token_file):
        return environment
    from streamlog.client.connections.login import LoginConnector

    return replace(environment, connector=LoginConnector(environment, security))
