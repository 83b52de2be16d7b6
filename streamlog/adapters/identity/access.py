"""Builds a node's `AccessPorts` from its admin password file, audit file and OpenID provider."""

from __future__ import annotations

import asyncio
import logging
import resource
import secrets
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

from replication.background import start_background
from streamlog.access.ports import AccessPorts
from streamlog.adapters.identity.audit_file import AuditFile
from streamlog.adapters.secret_file import read_password_file, unusable_file_error
from streamlog.files.small_files import password_warning
from streamlog.model.access.scram import MECHANISMS, SALT_BYTES, ScramCredential, derive_credential
from streamlog.model.settings.node import NodeConfig

_LOG = logging.getLogger(__name__)


@asynccontextmanager
async def open_access_ports(config: NodeConfig) -> AsyncIterator[AccessPorts]:
    """Provide the node's `AccessPorts` while the block runs.

    Entering blocks the event loop, so enter before the node starts, and exit after it has stopped.

    Raises:
        StreamlogError: INVALID_CONFIG, which names the setting and the problem with its file.
    """
    secret_files = (config.admin_password_file, config.peer_key_file, config.tls_key_file)
    if config.authentication != "off" or any(secret_files):
        _forbid_core_dumps()
    ports = AccessPorts()
    async with AsyncExitStack() as stack:
        if config.admin_password_file:
            ports = replace(
                ports, admin_credentials=_load_admin_credentials(config.admin_password_file)
            )
        if config.audit_file:
            audit_file = _open_audit_file(config.audit_file)
            stack.push_async_callback(asyncio.to_thread, audit_file.close)
            ports = replace(ports, audit=audit_file.write)
        if config.oidc_issuer:
            from streamlog.adapters.identity.oidc import (
                OidcProvider,  # Other nodes start without PyJWT.
            )

            provider = OidcProvider(config)
            key_fetch_task = start_background(provider.run(), "keys of the OpenID provider")
            stack.push_async_callback(asyncio.wait, [key_fetch_task])
            stack.callback(key_fetch_task.cancel)
            ports = replace(ports, verify_jwt=provider.verify)
        yield ports


def _forbid_core_dumps() -> None:
    """Keep the process's secrets out of core dumps.

    Linux ignores RLIMIT_CORE if dumps are piped to a program, so the filter excludes the memory
    too. PR_SET_DUMPABLE is not used, because it would also lock out profilers.
    """
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(OSError):
        Path("/proc/self/coredump_filter").write_bytes(b"0")


def _load_admin_credentials(path: str) -> tuple[ScramCredential, ...]:
    setting_name = "admin.password.file"
    password = read_password_file(setting_name, path)
    if warning := password_warning(password):
        _LOG.warning(
            "password_file_suspicious", extra={"note": f"{setting_name}: {path} {warning}"}
        )
    return tuple(
        derive_credential(mechanism, password, secrets.token_bytes(SALT_BYTES))
        for mechanism in MECHANISMS
    )


def _open_audit_file(path: str) -> AuditFile:
    try:
        return AuditFile(Path(path))
    except OSError as error:
        raise unusable_file_error(
            "audit.file", path, f"cannot be written: {error.strerror}"
        ) from error
