"""Encodes the receipt of an erasure, which is the permanent removal of some keys' records.

With the receipt, the erasure's progress can be checked at any later time. A receipt is `e1-`
followed by the zlib-compressed JSON list of the fields of `ErasureReceipt`, in URL-safe Base64
without padding. The checksum of zlib matters: a mistyped log position could otherwise make an
unfinished erasure look complete. It is no signature, so a receipt does not prove who made it.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from streamlog.v1.log_service_pb2 import ErasureOrdered

_RECEIPT_PREFIX: Final = "e1-"
_DECODED_BYTES_MAX: Final = 1 << 20
_RECEIPT_INTEGER_LIMIT: Final = 1 << 64
_TIME_LIMIT_MS: Final = 1 << 47


class ErasureReceipt(NamedTuple):
    """Identifies one call of `Admin.erase_keys`, so that its progress can be checked later.

    `positions` and `recovery_epochs` say where each partition's log stores the command to erase, and are
    indexed by partition. The fields with defaults are only passed on to `ErasureReport`, which
    describes them.
    """

    cluster_checksum: int
    topic_id: int
    ordered_at_ms: int
    key_count: int
    positions: Sequence[int]
    recovery_epochs: Sequence[int]
    ordered_by: str = ""
    reference: str = ""
    records_found: int | None = None
    unmatched_key_count: int | None = None

    @classmethod
    def of(
        cls,
        cluster_id: str,
        topic_id: int,
        now_ms: int,
        key_count: int,
        orders: Sequence[ErasureOrdered],
    ) -> ErasureReceipt:
        """Build a receipt from the partitions' answers to an erasure, given in partition order."""
        positions = [order.position for order in orders]
        epochs = [order.recovery_epoch for order in orders]
        return cls(zlib.crc32(cluster_id.encode()), topic_id, now_ms, key_count, positions, epochs)

    def encode(self) -> str:
        """Return the receipt as text."""
        compressed_json = zlib.compress(json.dumps(self, separators=(",", ":")).encode(), 9)
        return _RECEIPT_PREFIX + base64.urlsafe_b64encode(compressed_json).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> ErasureReceipt:
        """Parse the text of a receipt. Raises ValueError."""
        decompressor = zlib.decompressobj()
        try:
            compressed_json = base64.urlsafe_b64decode(
                text.strip().removeprefix(_RECEIPT_PREFIX) + "=="
            )
            receipt = cls(*json.loads(decompressor.decompress(compressed_json, _DECODED_BYTES_MAX)))
            integer_fields: list[object] = [
                receipt.cluster_checksum,
                receipt.topic_id,
                receipt.ordered_at_ms,
                receipt.key_count,
                *receipt.positions,
                *receipt.recovery_epochs,
            ]
            if (counts := [receipt.records_found, receipt.unmatched_key_count]) != [None, None]:
                integer_fields += counts
            if (
                decompressor.eof
                and isinstance(receipt.ordered_by, str)
                and isinstance(receipt.reference, str)
                and all(
                    isinstance(number, int) and 0 <= number < _RECEIPT_INTEGER_LIMIT
                    for number in integer_fields
                )
                and receipt.ordered_at_ms < _TIME_LIMIT_MS
                and receipt.orders()
            ):
                return receipt
        except (ValueError, TypeError, RecursionError, zlib.error):
            pass
        raise ValueError(
            f"that is not the receipt of an erasure; a receipt begins with {_RECEIPT_PREFIX!r}, and must be"
            " copied completely"
        )

    def check(self, cluster_id: str, topic: str, topic_id: int) -> None:
        """Raise ValueError unless the receipt belongs to this cluster and topic."""
        if self.cluster_checksum != zlib.crc32(cluster_id.encode()):
            raise ValueError(f"the receipt belongs to another cluster than {cluster_id}")
        if self.topic_id != topic_id:
            raise ValueError(
                f"the receipt belongs to the topic with the id {self.topic_id}, but {topic!r} has"
                f" the id {topic_id}; it is another topic, or was deleted and created again"
            )

    def orders(self) -> list[ErasureOrdered]:
        """Return where each partition's log stores the command to erase, as protobuf messages."""
        positions_and_epochs = zip(self.positions, self.recovery_epochs, strict=True)
        return [
            ErasureOrdered(partition=partition, position=position, recovery_epoch=epoch)
            for partition, (position, epoch) in enumerate(positions_and_epochs)
        ]
