"""Holds the certificate of an HTTPS server, and reloads it while the server runs."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import suppress
from functools import partial
from pathlib import Path

import typer

from streamlog.adapters.process import on_reload_signal
from streamlog.adapters.tls import certificates as tls
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.errors import StreamlogError


class HttpsCertificate:
    """Holds an HTTPS server's certificate, and reloads it while the server runs.

    If the new files are invalid, the previous certificate stays. A reload affects only new connections.
    """

    def __init__(self, cert_file: Path, key_file: Path, *, for_grpc: bool = False) -> None:
        """Read the certificate and its key, which blocks. Raises CommandFailed if they are unusable."""
        self._files = str(cert_file), str(key_file)
        self._load_certificate = partial(
            tls.load_https_certificate, *self._files, for_grpc=for_grpc
        )
        try:
            self.key_pair, self._current_context = self._load_certificate()
        except StreamlogError as error:
            error_message = f"the HTTPS certificate cannot be used: {error.message}"
            raise CommandFailed(error_message, EXIT_USAGE) from None
        self.context = self._current_context
        """The TLS context for the listening socket. It switches each handshake to the current certificate."""
        self.context.sni_callback = self._use_current_context
        self._last_reload_error = ""
        self._reload_requested = asyncio.Event()
        on_reload_signal(self._reload_requested.set)

    async def reload_forever(self) -> None:
        """Reload the files at intervals and on SIGHUP, until this is cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(tls.RELOAD_INTERVAL_S):
                    await self._reload_requested.wait()
                self._last_reload_error = ""
            self._reload_requested.clear()
            await self._reload()

    async def _reload(self) -> None:
        try:
            key_pair, context = await asyncio.to_thread(self._load_certificate)
        except StreamlogError as error:
            if error.message != self._last_reload_error:
                self._last_reload_error = error.message
                _print_note(f"{error.message}. The last good certificate stays in use.")
            return
        self._last_reload_error = ""
        if key_pair != self.key_pair:
            self.key_pair = key_pair
            self._current_context = context
            _print_note(f"reloaded the certificate {self._files[0]}")

    def _use_current_context(self, connection: ssl.SSLObject | ssl.SSLSocket, *_: object) -> None:
        """Give a new connection the current certificate.

        OpenSSL calls this in every handshake, even if the client sends no server name.
        """
        connection.context = self._current_context


def _print_note(text: str) -> None:
    with suppress(OSError):  # The terminal may be gone, which is one cause of a SIGHUP.
        typer.echo(f"note: {text}", err=True)
