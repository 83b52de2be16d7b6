"""Decompresses the records of a batch in Kafka's format, up to a size limit.

Batches are served as they were produced, so this module accepts only what every Kafka client can
read: one complete frame with nothing after it. Producers need not state the content size, so the
frame's blocks are used to bound it. cramjam is imported lazily, because most nodes never need it.

Sources: RFC 1952, RFC 8878, the LZ4 frame format, snappy-java's stream format.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from typing import Final

import zstandard

from streamlog.model.batch import CODEC_GZIP, CODEC_LZ4, CODEC_NONE, CODEC_SNAPPY, CODEC_ZSTD
from streamlog.model.record_set import ZSTD_MAGIC, MalformedPayload

RECORDS_BYTES_MAX: Final = 60 * 1024 * 1024
"""The limit on decompressed records. It leaves room below PAYLOAD_BYTES_MAX for what a conversion
to a native batch adds.
"""
BLOCKS_MAX: Final = 16_384
"""The most compressed blocks that the records of one Kafka batch may consist of.

It applies at a size limit of RECORDS_BYTES_MAX. A smaller `bytes_max` lowers it in proportion.
"""

_LZ4_MAGIC: Final = b"\x04\x22\x4d\x18"
_LZ4_RATIO_MAX: Final = 255
_XERIAL_HEADER: Final = b"\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01"


def decompress(payload: bytes, codec: int, bytes_max: int = RECORDS_BYTES_MAX) -> bytes:
    """Return the decompressed records. Raises MalformedPayload, also if they exceed `bytes_max`."""
    if codec == CODEC_NONE:
        return payload
    import cramjam

    decompressors_by_codec = {
        CODEC_GZIP: _decompress_gzip,
        CODEC_SNAPPY: _decompress_snappy,
        CODEC_LZ4: _decompress_lz4,
        CODEC_ZSTD: _decompress_zstd,
    }
    _require_well_formed(
        codec in decompressors_by_codec,
        f"codec is {codec}, allowed are {CODEC_NONE} to {CODEC_LZ4}",
    )
    try:
        return decompressors_by_codec[codec](payload, bytes_max)
    except (zlib.error, zstandard.ZstdError, cramjam.DecompressionError) as error:
        raise MalformedPayload(
            f"the records do not decompress to {bytes_max} bytes or fewer: {error}"
        ) from None


def _decompress_gzip(payload: bytes, bytes_max: int) -> bytes:
    decompressor = zlib.decompressobj(16 + zlib.MAX_WBITS)
    decompressed_data = decompressor.decompress(payload, bytes_max + 1)
    _check_size(len(decompressed_data), bytes_max)
    _require_well_formed(
        decompressor.eof and not decompressor.unused_data,
        "the records are not one whole gzip member",
    )
    return decompressed_data


def _decompress_snappy(payload: bytes, bytes_max: int) -> bytes:
    from cramjam import snappy

    blocks = [payload]
    if payload.startswith(_XERIAL_HEADER):
        blocks = []
        byte_position = len(_XERIAL_HEADER)
        for _ in _count_blocks_up_to_limit(bytes_max):
            block_start = byte_position + 4
            byte_position = (
                byte_position
                + 4
                + int.from_bytes(payload[byte_position : byte_position + 4], "big")
            )
            _require_well_formed(
                block_start < byte_position <= len(payload), "a snappy block is cut short"
            )
            blocks.append(payload[block_start:byte_position])
            if byte_position == len(payload):
                break
    _check_size(sum(map(snappy.decompress_raw_len, blocks)), bytes_max)
    return b"".join(bytes(snappy.decompress_raw(block)) for block in blocks)


def _decompress_lz4(payload: bytes, bytes_max: int) -> bytes:
    from cramjam import lz4

    _require_well_formed(
        payload.startswith(_LZ4_MAGIC) and len(payload) > 6, "the records are not an lz4 frame"
    )
    flags = payload[4]
    block_bytes_max = 256 << 2 * (payload[5] >> 4 & 7)
    _require_well_formed(
        flags & 0x21 == 0x20, "lz4 blocks must be independent, and need no dictionary"
    )
    # Flags 0x08, 0x10 and 0x04 add the content's size, a checksum of each block, and one of all.
    byte_position = 15 if flags & 0x08 else 7
    output_bytes_max = 0
    for _ in _count_blocks_up_to_limit(bytes_max):
        if not (
            size := int.from_bytes(payload[byte_position : byte_position + 4], "little")
            & 0x7FFFFFFF
        ):
            break
        byte_position += size + (8 if flags & 0x10 else 4)
        output_bytes_max += min(block_bytes_max, size * _LZ4_RATIO_MAX)
    byte_position += 8 if flags & 0x04 else 4
    _require_well_formed(byte_position == len(payload), "the records are not one whole lz4 frame")
    output_buffer = bytearray(min(output_bytes_max, bytes_max))
    size = lz4.decompress_into(payload, output_buffer)
    return bytes(memoryview(output_buffer)[:size])


def _decompress_zstd(payload: bytes, bytes_max: int) -> bytes:
    _require_well_formed(payload.startswith(ZSTD_MAGIC), "the records are not a zstd frame")
    frame_parameters = zstandard.get_frame_parameters(payload)
    if frame_parameters.content_size != zstandard.CONTENTSIZE_UNKNOWN:
        _check_size(frame_parameters.content_size, bytes_max)
    byte_position = zstandard.frame_header_size(payload)
    output_bytes_max = 0
    for _ in _count_blocks_up_to_limit(bytes_max):
        # From the lowest bit up: is it the last block, its type (1: one byte, repeated), its size.
        block_header = int.from_bytes(payload[byte_position : byte_position + 3], "little")
        byte_position += 3 + (1 if block_header >> 1 & 3 == 1 else block_header >> 3)
        output_bytes_max += zstandard.BLOCKSIZE_MAX
        if block_header & 1 or byte_position >= len(payload):
            break
    _require_well_formed(
        byte_position + 4 * frame_parameters.has_checksum == len(payload),
        "the records are not one whole zstd frame",
    )
    return zstandard.decompress(payload, max_output_size=min(output_bytes_max, bytes_max))


def _count_blocks_up_to_limit(bytes_max: int) -> Iterator[int]:
    """Yield one number per compressed block that may be read, then raise MalformedPayload.

    Looping over this limits the number of blocks, in proportion to `bytes_max`.
    """
    blocks_max = BLOCKS_MAX * bytes_max // RECORDS_BYTES_MAX
    yield from range(blocks_max)
    raise MalformedPayload(f"the records are compressed in more than {blocks_max} blocks")


def _check_size(size_bytes: int, bytes_max: int) -> None:
    if size_bytes > bytes_max:
        raise MalformedPayload(
            f"the records decompress to more than {bytes_max} bytes: send smaller batches"
        )


def _require_well_formed(condition: bool, error_message: str) -> None:
    if not condition:
        raise MalformedPayload(error_message)
