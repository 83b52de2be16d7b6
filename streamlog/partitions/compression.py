"""Applies a topic's `compression.type`, which keeps, compresses or decompresses each batch.

Recoding is one C call per batch, on the event loop. At the allowed levels it costs about as much as
validating the batch, which is at most a few ms per MiB. Kafka's batches are recoded off the loop.
The producer's checksum covers the compressed bytes, so a recoded batch gets a new one.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import zstandard

from streamlog.model.batch import (
    CODEC_NONE,
    CODEC_SHIFT,
    CODEC_ZSTD,
    KAFKA_FORMAT_VERSION,
    VERSION_MASK,
    BatchDraft,
    payload_crc32c,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.kafka_compression import decompress
from streamlog.model.record_set import (
    COMPRESS_FROM_BYTES,
    decompress_payload,
    new_compressor,
    new_decompressor,
)
from streamlog.model.settings.topic import TopicConfig

_CODEC_MASK: Final = 0xF << CODEC_SHIFT


class BatchRecoder:
    """Compresses or decompresses produced batches as their topic's `compression.type` requires.

    An instance reuses its zstd compressors and its decompressor for all batches.
    """

    def __init__(self) -> None:
        self._compressors: dict[int, zstandard.ZstdCompressor] = {}
        self._decompressor = new_decompressor()

    def recode(self, draft: BatchDraft, config: TopicConfig) -> BatchDraft:
        """Return the batch with the compression that its topic requires, or `draft` if it has that.

        Raises StreamlogError(BATCH_TOO_LARGE) if the decompressed batch exceeds `max.batch.bytes`.
        """
        codec = draft.codec
        if config.compression_type == "zstd" and codec == CODEC_NONE:
            return self._compress(draft, config.compression_level)
        if config.compression_type == "none" and codec != CODEC_NONE:
            return self._decompress(draft, codec, config.max_batch_bytes)
        return draft

    def _compress(self, draft: BatchDraft, level: int) -> BatchDraft:
        if len(draft.payload) < COMPRESS_FROM_BYTES:
            return draft
        compressor = self._compressors.get(level)
        if compressor is None:
            compressor = self._compressors[level] = new_compressor(level)
        compressed_payload = compressor.compress(draft.payload)
        return (
            _with_payload(draft, CODEC_ZSTD, compressed_payload)
            if len(compressed_payload) < len(draft.payload)
            else draft
        )

    def _decompress(self, draft: BatchDraft, codec: int, max_batch_bytes: int) -> BatchDraft:
        if draft.uncompressed_bytes > max_batch_bytes:
            raise StreamlogError(
                Reason.BATCH_TOO_LARGE,
                f"the topic stores batches uncompressed, and this one is {draft.uncompressed_bytes}"
                f" bytes uncompressed; it may be at most {max_batch_bytes} (max.batch.bytes)",
                {"max_batch_bytes": str(max_batch_bytes)},
            )
        if draft.format_and_flags & VERSION_MASK == KAFKA_FORMAT_VERSION:
            uncompressed_payload = decompress(draft.payload, codec)
        else:
            uncompressed_payload = decompress_payload(
                draft.payload, codec, draft.uncompressed_bytes, self._decompressor
            )
        return _with_payload(draft, CODEC_NONE, uncompressed_payload)


def _with_payload(draft: BatchDraft, codec: int, payload: bytes) -> BatchDraft:
    flags = draft.format_and_flags & ~_CODEC_MASK | codec << CODEC_SHIFT
    new_draft = replace(draft, format_and_flags=flags, payload=payload)
    return replace(new_draft, payload_checksum=payload_crc32c(new_draft, payload))
