"""Provides a TLS transport for listeners that hold very many, mostly idle connections.

The TLS transports of asyncio and uvloop allocate 256 KiB for each connection, and keep two more
buffers at the largest size that they ever had. Here OpenSSL uses the socket itself, and frees its
buffers whenever they are empty. That takes more system calls for each record, so the listeners that
carry bulk data keep the event loop's transport.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from contextlib import suppress
from typing import Any, Final

RECORD_BYTES: Final = 16 << 10
"""The size of the largest TLS record. A read of this size leaves no decrypted bytes in OpenSSL."""
TLS_RECORDS_PER_READ_EVENT: Final = 128
BYTES_PER_TURN: Final = 64 << 10

_LOG = logging.getLogger(__name__)


async def accept_tls(
    client_socket: socket.socket, context: ssl.SSLContext, protocol: asyncio.Protocol
) -> asyncio.Transport:
    """Run the server's TLS handshake on an accepted socket, and return a transport for `protocol`.

    The transport owns the socket from then on. Raises OSError.
    """
    loop = asyncio.get_running_loop()
    tls_socket = context.wrap_socket(client_socket, server_side=True, do_handshake_on_connect=False)
    try:
        while True:
            try:
                tls_socket.do_handshake()
                return _LeanTlsTransport(tls_socket, protocol)
            except ssl.SSLWantReadError:
                add_io_callback = loop.add_reader
                remove_io_callback = loop.remove_reader
            except ssl.SSLWantWriteError:
                add_io_callback = loop.add_writer
                remove_io_callback = loop.remove_writer
            except ssl.SSLEOFError:
                raise ConnectionAbortedError from None
            ready_event = asyncio.Event()
            add_io_callback(tls_socket.fileno(), ready_event.set)
            try:
                await ready_event.wait()
            finally:
                remove_io_callback(tls_socket.fileno())
    except BaseException:
        tls_socket.close()
        raise


class _LeanTlsTransport(asyncio.Transport):
    """A TLS transport in which OpenSSL reads and writes the socket directly.

    Invariant: the loop watches the socket for writing exactly while there is unsent output.
    """

    def __init__(self, secured: ssl.SSLSocket, protocol: asyncio.Protocol) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket = secured
        self._protocol = protocol
        self._write_buffer = bytearray()
        self._unsent_bytes_max = RECORD_BYTES
        self._is_closing = self._is_writing_paused = False
        protocol.connection_made(self)
        self.resume_reading()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._socket.getpeercert() if name == "peercert" else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        del low  # Writing resumes when everything has been sent.
        self._unsent_bytes_max = high or RECORD_BYTES

    def get_write_buffer_size(self) -> int:
        return len(self._write_buffer)

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        if not self._is_closing:
            self._loop.remove_reader(self._socket.fileno())

    def resume_reading(self) -> None:
        if not self._is_closing:
            self._loop.add_reader(self._socket.fileno(), self._on_readable)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closing:
            return
        was_idle = not self._write_buffer
        self._write_buffer += data
        if was_idle and not self._flush_write_buffer() and self._write_buffer:
            self._loop.add_writer(self._socket.fileno(), self._on_writable)
        if len(self._write_buffer) > self._unsent_bytes_max and not self._is_writing_paused:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def close(self) -> None:
        self.pause_reading()
        self._is_closing = True
        if not self._write_buffer and self._socket.fileno() >= 0:
            with suppress(OSError):
                self._socket.unwrap()  # This sends close_notify, and need not wait for the client's.
            self.abort()

    def abort(self) -> None:
        if (descriptor := self._socket.fileno()) >= 0:
            self._is_closing = True
            self._write_buffer.clear()
            self._loop.remove_reader(descriptor)
            self._loop.remove_writer(descriptor)
            self._socket.close()
            self._loop.call_soon(self._protocol.connection_lost, None)
            self._protocol = asyncio.Protocol()  # Without a cycle, both are freed immediately.

    def _on_readable(self) -> None:
        data = bytearray()
        end_connection = None
        try:
            for _ in range(TLS_RECORDS_PER_READ_EVENT):
                if not (tls_record := self._socket.read(RECORD_BYTES)):
                    end_connection = self.close
                    break
                data += tls_record
                if len(data) >= BYTES_PER_TURN:
                    break
        except ssl.SSLWantReadError:
            pass
        except OSError:
            end_connection = self.abort
        try:
            if data:
                self._protocol.data_received(bytes(data))
        except Exception:  # As in the event loop's transports, this ends only the connection.
            _LOG.exception("defect")
            end_connection = self.abort
        if end_connection is not None:
            end_connection()

    def _flush_write_buffer(self) -> bool:
        """Send as much as the socket takes, and return whether that was everything."""
        try:
            while self._write_buffer:
                del self._write_buffer[: self._socket.write(self._write_buffer)]
        except ssl.SSLWantWriteError:
            return False
        except OSError:
            self.abort()
            return False
        return True

    def _on_writable(self) -> None:
        if self._flush_write_buffer():
            self._loop.remove_writer(self._socket.fileno())
            if self._is_closing:
                self.close()
            elif self._is_writing_paused:
                self._is_writing_paused = False
                self._protocol.resume_writing()
