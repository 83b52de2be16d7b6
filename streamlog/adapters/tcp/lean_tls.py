"""Provides a TLS transport that keeps no buffers while idle, and encrypts large messages on a thread.

The TLS transports of asyncio and uvloop allocate 256 KiB for each connection, and keep two more
buffers at the largest size that they ever had. They also encrypt on the event loop. Here OpenSSL uses
the socket itself, and frees its buffers whenever they are empty. That suits MQTT's many idle
connections and Kafka's large responses, but takes more system calls for each record that is read.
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
BYTES_PER_TURN: Final = 256 << 10
THREAD_BYTES_MIN: Final = 512 << 10
"""The size from which a thread encrypts and sends a message. Smaller ones do not repay the hand-over."""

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

    Invariant: while there is unsent output, either a thread is writing it, or the loop watches the
    socket for writing.
    Invariant: while a thread is writing, the event loop does not use the socket.
    """

    def __init__(self, secured: ssl.SSLSocket, protocol: asyncio.Protocol) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket = secured
        self._protocol = protocol
        self._unsent: list[bytes | bytearray] = []
        """The unsent output in order. Large messages are `bytes`, and the others share a `bytearray`."""
        self._unsent_bytes = 0
        self._unsent_bytes_max = RECORD_BYTES
        self._is_closing = self._is_writing_paused = False
        self._is_reading = self._is_thread_writing = self._is_aborted = False
        protocol.connection_made(self)
        self.resume_reading()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._socket.getpeercert() if name == "peercert" else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        del low  # Writing resumes when everything has been sent.
        self._unsent_bytes_max = high or RECORD_BYTES

    def get_write_buffer_size(self) -> int:
        return self._unsent_bytes

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self._is_reading = False
        if not self._is_closing:
            self._loop.remove_reader(self._socket.fileno())

    def resume_reading(self) -> None:
        self._is_reading = True
        if not (self._is_closing or self._is_thread_writing):
            self._loop.add_reader(self._socket.fileno(), self._on_readable)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closing or not data:
            return
        unsent = self._unsent
        was_idle = not unsent
        if len(data) >= THREAD_BYTES_MIN:
            unsent.append(bytes(data))
        elif unsent and isinstance(unsent[-1], bytearray):
            unsent[-1] += data
        else:
            unsent.append(bytearray(data))
        self._unsent_bytes += len(data)
        if was_idle:
            self._send_unsent()
        if self._unsent_bytes > self._unsent_bytes_max and not self._is_writing_paused:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def close(self) -> None:
        self.pause_reading()
        self._is_closing = True
        if not (self._unsent or self._is_aborted):
            with suppress(OSError):
                self._socket.unwrap()  # This sends close_notify, and need not wait for the client's.
            self.abort()

    def abort(self) -> None:
        if not self._is_aborted:
            self._is_closing = self._is_aborted = True
            self._unsent.clear()
            self._unsent_bytes = 0
            self._stop_watching()
            if not self._is_thread_writing:
                self._socket.close()
            self._loop.call_soon(self._protocol.connection_lost, None)
            self._protocol = asyncio.Protocol()  # Without a cycle, both are freed immediately.

    def _stop_watching(self) -> None:
        self._loop.remove_reader(self._socket.fileno())
        self._loop.remove_writer(self._socket.fileno())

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

    def _send_unsent(self) -> None:
        """Send as much as the socket takes, and arrange for the rest to follow."""
        while self._unsent:
            if isinstance(data := self._unsent[0], bytes):
                self._stop_watching()
                self._is_thread_writing = True
                writing = self._loop.run_in_executor(None, self._try_write, data)
                writing.add_done_callback(self._on_thread_finished)
                return
            if not self._record_write(self._try_write(data)):
                return

    def _try_write(self, data: bytes | bytearray) -> int | None:
        """Write without waiting. Return the size written, 0 if the socket is full, or None if it is broken.

        After a 0, OpenSSL remembers how much of the data it has sent, and needs the same data again.
        """
        try:
            return self._socket.write(data)
        except ssl.SSLWantWriteError:
            return 0
        except OSError:
            return None

    def _record_write(self, written_bytes: int | None) -> bool:
        """Handle a result of `_try_write`, and return whether the socket may take more."""
        if written_bytes is None:
            self.abort()
        elif not written_bytes:
            self._loop.add_writer(self._socket.fileno(), self._on_writable)
        else:
            self._unsent_bytes -= written_bytes
            rest = self._unsent[0][written_bytes:]
            self._unsent[:1] = [rest] if rest else []
        return bool(written_bytes)

    def _on_thread_finished(self, writing: asyncio.Future[int | None]) -> None:
        self._is_thread_writing = False
        if self._is_aborted:
            self._socket.close()
            return
        if self._is_reading:
            self.resume_reading()
        if self._record_write(writing.result()):
            self._on_writable()

    def _on_writable(self) -> None:
        self._loop.remove_writer(self._socket.fileno())
        self._send_unsent()
        if self._unsent or self._is_aborted:
            return
        if self._is_closing:
            self.close()
        elif self._is_writing_paused:
            self._is_writing_paused = False
            self._protocol.resume_writing()
