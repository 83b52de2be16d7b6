"""Answers a client's pings, even while an earlier packet waits for a quota or for the cluster.

A client that gets no answer reconnects, which would publish its will and repeat its messages.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import islice
from typing import Final

from replication.ports import ByteStream
from streamlog.protocols.messaging.connection import SWEEP_INTERVAL_MS
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.errors import MqttError

PACKETS_PER_SWEEP: Final = 250
UNASKED_PINGRESP_INTERVAL_MS: Final = 4_000
"""The longest interval between PINGRESP packets that the node sends without having seen a PINGREQ.

It sends them while it is not reading the client's input, which could contain a PINGREQ.
"""
_PINGRESP: Final = packets.encode_packet(packets.PINGRESP, b"")


class PingResponder:
    """Answers one connection's PINGREQ packets, even those queued behind a packet that must wait.

    Whenever it is called, the connection's input buffer must begin at a packet boundary.
    """

    __slots__ = (
        "_answered_up_to_byte",
        "_current_packet_wait_ms",
        "_output",
        "_stream",
        "_unsolicited_pingresp_interval_ms",
    )

    def __init__(self, stream: ByteStream, output: ConnectionOutput, keep_alive_s: int) -> None:
        self._stream = stream
        self._output = output
        self._unsolicited_pingresp_interval_ms = min(
            500 * keep_alive_s, UNASKED_PINGRESP_INTERVAL_MS
        )
        self._current_packet_wait_ms = 0
        self._answered_up_to_byte = 0
        """The byte position in the whole stream up to which all pings have been answered."""

    def answer_ping(self) -> None:
        """Send a PINGRESP for the PINGREQ at the front of the buffer, unless it was answered early."""
        if self._stream.received_bytes - len(self._stream.buffer) >= self._answered_up_to_byte:
            self._output.add(_PINGRESP)

    def answer_queued_pings(self, *, is_waiting: bool) -> None:
        """Answer PINGREQs that are stuck in the input buffer behind a packet that is still waiting.

        The connection calls this periodically, with `is_waiting` set while it is blocked on a packet. Pings
        are answered only once `is_waiting` was set in at least two consecutive calls.
        """
        self._current_packet_wait_ms = (
            self._current_packet_wait_ms + SWEEP_INTERVAL_MS if is_waiting else 0
        )
        if self._current_packet_wait_ms <= SWEEP_INTERVAL_MS or self._output.is_full:
            return
        buffer = self._stream.buffer
        packet_count = 0
        consumed_bytes = self._stream.received_bytes - len(buffer)
        unseen_packets = packets.iter_complete_packets(
            buffer, max(0, self._answered_up_to_byte - consumed_bytes)
        )
        with suppress(MqttError):  # A malformed packet is refused when its turn comes.
            for first_byte, body_start, body_end in islice(unseen_packets, PACKETS_PER_SWEEP):
                self._answered_up_to_byte = consumed_bytes + body_end
                packet_count = packet_count + 1
                if first_byte == packets.PINGREQ << 4 and body_start == body_end:
                    self._output.add(_PINGRESP)
        # A client that keeps publishing has its pings behind input that the node does not read yet.
        may_hide_ping = self._stream.is_paused or packet_count == PACKETS_PER_SWEEP
        if (
            may_hide_ping
            and self._unsolicited_pingresp_interval_ms
            and not self._current_packet_wait_ms % self._unsolicited_pingresp_interval_ms
        ):
            self._output.add(_PINGRESP)
