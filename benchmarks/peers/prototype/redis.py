"""This module serves XADD, and counts each stream's entries."""

from __future__ import annotations

from collections import Counter
from functools import partial

from benchmarks.peers.prototype.log import Connection, ReplicatedLog
from streamlog.protocols.redis import resp


class RedisConnection(Connection):
    """This connection answers each XADD once its value is stored."""

    def __init__(self, log: ReplicatedLog, lengths: Counter[bytes]) -> None:
        self._log, self._lengths = log, lengths
        self._answer = partial(self.write, b"$3\r\n1-0\r\n")

    def data_received(self, data: bytes) -> None:
        self.buffer += data
        while self.buffer and (command := resp.peek_small_command(self.buffer)):
            words, size_bytes = command
            del self.buffer[:size_bytes]
            if words[0] == b"XADD":
                self._lengths[words[1]] += 1
                self._log.append(words[-1], self._answer)
            elif words[0] in (b"XLEN", b"DEL"):
                self.write(b":%d\r\n" % self._lengths[words[1]])
            else:
                self.write(b"-ERR unknown command\r\n")
