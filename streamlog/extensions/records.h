/* Reads a stored record in the native format or in Kafka's, and writes it in the native format.
 *
 * `proto/streamlog/v1/record.proto` and `model/kafka_records.py` define the formats. Only the usual
 * encoding is read, which is the one that Protobuf itself would write: known fields in ascending
 * order, and the shortest varints. Names of headers must be ASCII and not empty. A function that
 * returns false has declined the record. Nothing here needs the interpreter's lock.
 *
 * Invariant: input is read only by `read_varint` and `read_bytes`, which check what is left of it.
 * Invariant: a record is measured and written by the same code.
 */
#pragma once
#include "frame.h"

/* Protobuf's tags: field number << 3 | wire type. */
enum {
    SET_RECORD = 1 << 3 | 2,
    RECORD_KEY = 1 << 3 | 2,
    RECORD_VALUE = 2 << 3 | 2,
    RECORD_HEADER = 3 << 3 | 2,
    RECORD_OFFSET_DELTA = 4 << 3,
    RECORD_TIMESTAMP_DELTA = 5 << 3,
    RECORD_ID = 6 << 3 | 2,
    RECORD_EXPIRES_AT = 7 << 3,
    HEADER_NAME = 1 << 3 | 2,
    HEADER_VALUE = 2 << 3 | 2,
};

enum { HEADERS_MAX = 255, KAFKA_NULL_SIZE = 1 };

/* The most bytes that a record's tag and length and its two deltas take in a RecordSet. */
enum { RECORD_OVERHEAD_BYTES_MAX = 3 * (1 + 10) };

/* A null key or value has no `data`. */
typedef struct {
    Span key, value;
    Span headers; /* As they are stored. */
    Span tail;    /* The id and the expiry of a native record, as they are stored. */
    uint64_t offset_delta;
    int64_t timestamp_delta_ms;
    bool is_kafka;
} Record;

/* Reading. ------------------------------------------------------------------------------------- */

static inline bool read_varint(Span *input, uint64_t *number) {
    *number = 0;
    for (int shift = 0; input->size > 0; shift += 7) {
        uint8_t byte = *input->data++;
        input->size--;
        if (shift == 63 && byte > 1) return false;
        *number |= (uint64_t)(byte & 0x7F) << shift;
        if (byte < 0x80) return byte != 0 || shift == 0;
    }
    return false;
}

static inline bool read_bytes(Span *input, uint64_t size, Span *content) {
    if (size > input->size) return false;
    *content = (Span){input->data, (size_t)size};
    *input = (Span){input->data + size, input->size - (size_t)size};
    return true;
}

static inline bool read_signed(Span *input, int64_t *number) {
    uint64_t zigzag;
    if (!read_varint(input, &zigzag)) return false;
    *number = (int64_t)(zigzag >> 1) ^ -(int64_t)(zigzag & 1);
    return true;
}

static inline bool is_plain_name(Span name) {
    uint8_t bits = 0;
    for (size_t at = 0; at < name.size; at++) bits |= name.data[at];
    return name.size > 0 && bits < 0x80;
}

/* Steps over the tag if it comes next. */
static inline bool skip_tag(Span *input, uint8_t tag) {
    Span skipped;
    return input->size > 0 && input->data[0] == tag && read_bytes(input, 1, &skipped);
}

static inline bool read_delimited(Span *input, Span *content) {
    uint64_t size;
    return read_varint(input, &size) && read_bytes(input, size, content);
}

static inline bool read_optional(Span *input, uint8_t tag, Span *content) {
    *content = (Span){0};
    return !skip_tag(input, tag) || read_delimited(input, content);
}

static inline bool read_native_header(Span *input) {
    Span fields, name, value;
    return read_delimited(input, &fields) && read_optional(&fields, HEADER_NAME, &name) &&
           is_plain_name(name) && read_optional(&fields, HEADER_VALUE, &value) && fields.size == 0;
}

static inline bool read_native_record(Span *input, Record *record) {
    Span fields, id;
    int64_t expires_at_ms;
    *record = (Record){.is_kafka = false};
    if (!skip_tag(input, SET_RECORD) || !read_delimited(input, &fields) ||
        !read_optional(&fields, RECORD_KEY, &record->key) ||
        !read_optional(&fields, RECORD_VALUE, &record->value))
        return false;
    record->headers = fields;
    for (int count = 0; skip_tag(&fields, RECORD_HEADER); count++)
        if (count == HEADERS_MAX || !read_native_header(&fields)) return false;
    record->headers.size -= fields.size;
    if (skip_tag(&fields, RECORD_OFFSET_DELTA) && !read_varint(&fields, &record->offset_delta))
        return false;
    if (skip_tag(&fields, RECORD_TIMESTAMP_DELTA) &&
        !read_signed(&fields, &record->timestamp_delta_ms))
        return false;
    record->tail = fields;
    return read_optional(&fields, RECORD_ID, &id) &&
           (!skip_tag(&fields, RECORD_EXPIRES_AT) || read_signed(&fields, &expires_at_ms)) &&
           fields.size == 0;
}

/* Kafka's varints are all signed, so a number n >= 0 is stored as 2 n. */
static inline bool read_kafka_count(Span *input, uint64_t count_max, uint64_t *count) {
    return read_varint(input, count) && *count % 2 == 0 && (*count /= 2) <= count_max;
}

static inline bool read_kafka_bytes(Span *input, Span *content) {
    uint64_t size;
    *content = (Span){0};
    return read_varint(input, &size) &&
           (size == KAFKA_NULL_SIZE || (size % 2 == 0 && read_bytes(input, size / 2, content)));
}

static inline bool read_kafka_record(Span *input, Record *record) {
    Span fields, name, value;
    uint64_t attributes, count;
    *record = (Record){.is_kafka = true};
    if (!read_kafka_bytes(input, &fields) || !read_kafka_count(&fields, 0, &attributes) ||
        !read_signed(&fields, &record->timestamp_delta_ms) ||
        !read_kafka_count(&fields, INT32_MAX, &record->offset_delta) ||
        !read_kafka_bytes(&fields, &record->key) || !read_kafka_bytes(&fields, &record->value) ||
        !read_kafka_count(&fields, HEADERS_MAX, &count))
        return false;
    record->headers = fields;
    for (; count > 0; count--)
        if (!read_kafka_bytes(&fields, &name) || !is_plain_name(name) ||
            !read_kafka_bytes(&fields, &value))
            return false;
    return fields.size == 0;
}

/* Writing. ------------------------------------------------------------------------------------- */

/* Where bytes are written. If `data` is NULL, they are only counted. */
typedef struct {
    uint8_t *data;
    size_t size;
} Output;

static inline void write_byte(Output *output, uint8_t byte) {
    if (output->data) output->data[output->size] = byte;
    output->size++;
}

static inline void write_bytes(Output *output, Span bytes) {
    if (output->data && bytes.size) memcpy(output->data + output->size, bytes.data, bytes.size);
    output->size += bytes.size;
}

static inline void write_tagged(Output *output, uint8_t tag, uint64_t number) {
    write_byte(output, tag);
    for (; number >= 0x80; number >>= 7) write_byte(output, (uint8_t)(number | 0x80));
    write_byte(output, (uint8_t)number);
}

static inline void write_optional(Output *output, uint8_t tag, Span content) {
    if (!content.data) return;
    write_tagged(output, tag, content.size);
    write_bytes(output, content);
}

static inline void write_header(Output *output, Span name, Span value) {
    write_optional(output, HEADER_NAME, name);
    write_optional(output, HEADER_VALUE, value);
}

static inline void write_headers(Output *output, const Record *record) {
    Span rest = record->headers, name, value;
    if (!record->is_kafka) write_bytes(output, rest);
    while (record->is_kafka && read_kafka_bytes(&rest, &name) && read_kafka_bytes(&rest, &value)) {
        Output counted = {0};
        write_header(&counted, name, value);
        write_tagged(output, RECORD_HEADER, counted.size);
        write_header(output, name, value);
    }
}

static inline void write_fields(Output *output, const Record *record, uint64_t offset_delta,
                                int64_t delta_ms) {
    write_optional(output, RECORD_KEY, record->key);
    write_optional(output, RECORD_VALUE, record->value);
    write_headers(output, record);
    if (offset_delta) write_tagged(output, RECORD_OFFSET_DELTA, offset_delta);
    uint64_t zigzag = (uint64_t)delta_ms << 1 ^ -(uint64_t)(delta_ms < 0);
    if (zigzag) write_tagged(output, RECORD_TIMESTAMP_DELTA, zigzag);
    write_bytes(output, record->tail);
}

/* Returns the size of the record's fields in the native format, if it has these deltas. */
static inline size_t native_size(const Record *record, uint64_t offset_delta, int64_t delta_ms) {
    Output counted = {0};
    write_fields(&counted, record, offset_delta, delta_ms);
    return counted.size;
}

/* Writes the record as an element of a RecordSet, with these deltas in place of its own. */
static inline void write_record(Output *output, const Record *record, uint64_t offset_delta,
                                int64_t delta_ms) {
    write_tagged(output, SET_RECORD, native_size(record, offset_delta, delta_ms));
    write_fields(output, record, offset_delta, delta_ms);
}
