/* Reads the header of a frame. `model/batch.py` defines the format.
 *
 * Invariant: a frame's fields are read only after `read_frame` has checked its tags and lengths.
 */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* As in model/batch.py. */
enum {
    FRAME_TAG = 0x0A,
    CRC_TAG = 0x0D,
    PAYLOAD_TAG = 0x01A2,
    FRAME_LENGTH_END = 5,
    CRC_AT = 6,
    CRC_COVERAGE_START = 10,
    PAYLOAD_TAG_AT = 132,
    PAYLOAD_LENGTH_AT = 134,
    PREFIX_BYTES = 138,
    LENGTH_MAX = (1 << 28) - 1,
    KAFKA_FORMAT_VERSION = 2,
    NEWEST_FORMAT_VERSION = KAFKA_FORMAT_VERSION,
    VERSION_MASK = 0xFF,
    CODEC_NONE = 1,
    CODEC_SHIFT = 8,
    CODEC_MASK = 0xF00,
    APPEND_TIME = 1 << 12,
    CONTROL = 1 << 13,
    HAS_PRODUCER = 1 << 15,
    HAS_DELETE_HORIZON = 1 << 17,
    SLOT_BITS_SHIFT = 32,
    SLOT_BITS_MASK = 0xF,
};

/* The fields between a frame's checksum and its payload, in the order of BatchHeader. */
enum {
    FLAGS, TOPIC_ID, PARTITION, BASE_OFFSET, TERM, LAST_OFFSET_DELTA, RECORD_COUNT,
    FIRST_TIMESTAMP_MS, MAX_TIMESTAMP_MS, PRODUCER_ID, PRODUCER_EPOCH, BASE_SEQUENCE, SCHEMA_ID,
    ROUTING_EPOCH, ENCRYPTION_KEY_ID, DELETE_HORIZON_MS, PAYLOAD_CRC32C, UNCOMPRESSED_BYTES, FIELDS
};

typedef enum { U32, U64, I64 } Kind;

static const struct {
    uint16_t tag;
    uint8_t at; /* The position of the value, which follows the tag. */
    Kind kind;
    const char *attribute; /* Its name in BatchDraft. */
} LAYOUT[FIELDS] = {
    {0x15, 11, U32, "format_and_flags"},
    {0x19, 16, U64, "topic_id"},
    {0x25, 25, U32, "partition"},
    {0x29, 30, U64, NULL},
    {0x31, 39, U64, NULL},
    {0x3D, 48, U32, "last_offset_delta"},
    {0x45, 53, U32, "record_count"},
    {0x49, 58, I64, "first_timestamp_ms"},
    {0x51, 67, I64, "max_timestamp_ms"},
    {0x59, 76, U64, "producer_id"},
    {0x65, 85, U32, "producer_epoch"},
    {0x6D, 90, U32, "base_sequence"},
    {0x75, 95, U32, "schema_id"},
    {0x7D, 100, U32, "routing_epoch"},
    {0x0185, 106, U32, "encryption_key_id"},
    {0x0189, 112, I64, NULL},
    {0x0195, 122, U32, "payload_checksum"},
    {0x019D, 128, U32, "uncompressed_bytes"},
};

/* Bytes that somebody else owns. */
typedef struct {
    const uint8_t *data;
    size_t size;
} Span;

typedef struct {
    const uint8_t *data;
    size_t size, payload_size;
} Frame;

/* The supported processors are little-endian, as frames are. */
static inline uint64_t load(const uint8_t *data, size_t size) {
    uint64_t number = 0;
    memcpy(&number, data, size);
    return number;
}

static inline uint64_t field(const Frame *frame, int index) {
    const uint8_t *value = frame->data + LAYOUT[index].at;
    return LAYOUT[index].kind == U32 ? load(value, 4) : load(value, 8);
}

static inline bool read_end_offset(const Frame *frame, uint64_t *end) {
    uint64_t span = field(frame, LAST_OFFSET_DELTA) + 1;
    return !__builtin_add_overflow(field(frame, BASE_OFFSET), span, end);
}

static inline bool read_padded_varint(const uint8_t *data, size_t *number) {
    *number = (data[0] & 0x7F) | (data[1] & 0x7F) << 7 | (data[2] & 0x7F) << 14 | data[3] << 21;
    return (load(data, 4) & 0x80808080) == 0x00808080;
}

/* Checks the header at `position`. The payload need not be in the input. */
static bool read_frame(Span input, size_t position, Frame *frame) {
    if (position > input.size || input.size - position < PREFIX_BYTES) return false;
    const uint8_t *data = frame->data = input.data + position;
    if (data[0] != FRAME_TAG || data[FRAME_LENGTH_END] != CRC_TAG ||
        load(data + PAYLOAD_TAG_AT, 2) != PAYLOAD_TAG ||
        !read_padded_varint(data + 1, &frame->size) ||
        !read_padded_varint(data + PAYLOAD_LENGTH_AT, &frame->payload_size))
        return false;
    frame->size += FRAME_LENGTH_END;
    return PREFIX_BYTES + frame->payload_size <= frame->size;
}

static inline bool read_whole_frame(Span input, size_t position, Frame *frame) {
    return read_frame(input, position, frame) && frame->size <= input.size - position;
}
