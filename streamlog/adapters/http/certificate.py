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
    """The last valid certificate of an HTTPS server. A reload affects only new connections."""

    def __init__(self, cert_file: Path, key_file: Path, *, for_grpc: bool = False) -> None:
        """Read the files, which blocks. Raises CommandFailed if they cannot be served."""
        self._files = str(cert_file), str(key_file)
        self._load = partial(tls.load_https, *self._files, for_grpc=for_grpc)
        try:
            self.pair, self._current = self._load()
        except StreamlogError as error:
            why = f"the HTTPS certificate cannot be used: {error.message}"
            raise CommandFailed(why, EXIT_USAGE) from None
        self.context = self._current
        """The context to listen with. It switches each handshake to the current certificate."""
        self.context.sni_callback = self._switch
        self._refusal = ""
        self._asked = asyncio.Event()
        on_reload_signal(self._asked.set)

    async def keep_current(self) -> None:
        """Reload the files at intervals and on SIGHUP, until this is cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(tls.RELOAD_S):
                    await self._asked.wait()
                self._refusal = ""
            self._asked.clear()
            await self._reload()

    async def _reload(self) -> None:
        try:
            pair, context = await asyncio.to_thread(self._load)
        except StreamlogError as error:
            if error.message != self._refusal:
                self._refusal = error.message
                _print_note(f"{error.message}. The last good certificate stays in use.")
            return
        self._refusal = ""
        if pair != self.pair:
            self.pair, self._current = pair, context
            _print_note(f"reloaded the certificate {self._files[0]}")

    def _switch(self, connection: ssl.SSLObject | ssl.SSLSocket, *_: object) -> None:
        """Give a new connection the current certificate.

        OpenSSL calls this in every handshake, even if the client sends no server name.
        """
        connection.context = self._current


def _print_note(text: str) -> None:
    with suppress(OSError):  # The terminal may be gone, which is one cause of a SIGHUP.
        typer.echo(f"note: {text}", err=True)
