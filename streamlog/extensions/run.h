/* Reads a run of stored frames into arrays of batches and records, for `_sieve.c`.
 *
 * `open_run` reads the headers, and has Python decompress the payloads. `read_records` then works
 * without the interpreter's lock. Either may decline the run by returning false. `close_run` must
 * follow `open_run` in any case. Include Python.h first.
 *
 * Invariant: in a run that was read, each batch has as many records as its header says, and their
 * offsets ascend within the batch. No sum or difference of offsets or timestamps overflows.
 */
#pragma once
#include "records.h"
#include "siphash.h"

/* As in model/batch.py and storage/validation.py. */
enum { RECORDS_MAX = 16384, KAFKA_RECORDS_MAX = 1 << 20, PAYLOAD_BYTES_MAX = 64 << 20 };
static const int64_t TIMESTAMP_MS_MAX = (INT64_C(1) << 62) - 1;

/* A record, and what the cleaner finds out about it. */
typedef struct {
    Record record;
    uint64_t offset;
    int64_t timestamp_ms;
    SipDigest digest;
    bool is_kept;
} Item;

typedef struct {
    Frame frame;
    size_t position;
    uint64_t base, end;
    Span plain;
    PyObject *decompressed; /* It owns `plain` if the payload is compressed. */
    Item *items;
    size_t count; /* A control batch has no items. */
} Batch;

typedef struct {
    Batch *batches;
    Item *items;
    size_t batch_count, item_count;
} Run;

static inline Span span_of(PyObject *bytes) {
    return (Span){(const uint8_t *)PyBytes_AS_STRING(bytes), (size_t)PyBytes_GET_SIZE(bytes)};
}

static inline bool is_timestamp(int64_t time_ms) {
    return -TIMESTAMP_MS_MAX <= time_ms && time_ms <= TIMESTAMP_MS_MAX;
}

static inline bool is_kafka(const Frame *frame) {
    return (field(frame, FLAGS) & VERSION_MASK) == KAFKA_FORMAT_VERSION;
}

static inline bool is_compressed(const Frame *frame) {
    return (field(frame, FLAGS) & CODEC_MASK) >> CODEC_SHIFT != CODEC_NONE;
}

/* Returns uninitialized memory, or sets an exception. Free it with PyMem_RawFree. */
static void *new_array(size_t count, size_t item_size) {
    void *array = count <= PY_SSIZE_T_MAX / item_size ? PyMem_RawMalloc(count * item_size) : NULL;
    return array ? array : PyErr_NoMemory();
}

static bool open_payload(Batch *batch, PyObject *frames, PyObject *decompress) {
    const Frame *frame = &batch->frame;
    batch->plain = (Span){frame->data + PREFIX_BYTES, frame->payload_size};
    if (is_compressed(frame)) {
        Py_ssize_t at = (Py_ssize_t)batch->position;
        PyObject *plain = batch->decompressed = PyObject_CallFunction(decompress, "On", frames, at);
        if (!plain || !PyBytes_CheckExact(plain)) return false;
        batch->plain = span_of(plain);
    }
    /* A record takes at least two bytes. */
    return batch->plain.size <= PAYLOAD_BYTES_MAX && batch->count <= batch->plain.size / 2 &&
           batch->count <= (is_kafka(frame) ? KAFKA_RECORDS_MAX : RECORDS_MAX) &&
           (is_kafka(frame) || batch->plain.size == field(frame, UNCOMPRESSED_BYTES));
}

/* Counts the first frames and their uncompressed bytes, up to the frame that reaches `bytes_max`. */
static bool measure_run(Span input, uint64_t bytes_max, size_t *count, uint64_t *size) {
    Frame frame;
    *count = 0, *size = 0;
    for (size_t at = 0; at < input.size && *size < bytes_max; at += frame.size, ++*count) {
        if (!read_whole_frame(input, at, &frame)) return false;
        *size += field(&frame, UNCOMPRESSED_BYTES);
    }
    return __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__;
}

static bool open_run(Run *run, PyObject *frames, PyObject *decompress, uint64_t bytes_max) {
    Span input = span_of(frames);
    size_t count;
    uint64_t size;
    Frame frame;
    *run = (Run){0};
    if (!measure_run(input, bytes_max, &count, &size)) return false;
    if (count == 0 || !(run->batches = new_array(count, sizeof(Batch)))) return false;
    for (size_t at = 0; run->batch_count < count; at += frame.size) {
        read_frame(input, at, &frame);
        Batch *batch = &run->batches[run->batch_count++];
        *batch = (Batch){.frame = frame, .position = at, .base = field(&frame, BASE_OFFSET)};
        if (!read_end_offset(&frame, &batch->end) || batch->end > INT64_MAX) return false;
        batch->count = field(&frame, FLAGS) & CONTROL ? 0 : field(&frame, RECORD_COUNT);
        if (batch->count > 0 && !open_payload(batch, frames, decompress)) return false;
        run->item_count += batch->count;
    }
    return (run->items = new_array(run->item_count, sizeof(Item))) != NULL;
}

static void close_run(Run *run) {
    for (size_t index = 0; index < run->batch_count; index++)
        Py_XDECREF(run->batches[index].decompressed);
    PyMem_RawFree(run->batches);
    PyMem_RawFree(run->items);
}

static bool read_batch(Batch *batch) {
    Span input = batch->plain;
    bool kafka = is_kafka(&batch->frame);
    int64_t first_ms = (int64_t)field(&batch->frame, FIRST_TIMESTAMP_MS);
    uint64_t span = batch->end - batch->base, least_delta = 0;
    for (size_t index = 0; index < batch->count; index++) {
        Item *item = &batch->items[index];
        Record *record = &item->record;
        if (!(kafka ? read_kafka_record(&input, record) : read_native_record(&input, record)))
            return false;
        /* As in model/sparse.py, the records of a full native batch are numbered by their place. */
        uint64_t delta = kafka || batch->count < span ? record->offset_delta : index;
        if (delta < least_delta || delta >= span || !is_timestamp(first_ms) ||
            __builtin_add_overflow(first_ms, record->timestamp_delta_ms, &item->timestamp_ms) ||
            !is_timestamp(item->timestamp_ms))
            return false;
        item->offset = batch->base + delta;
        least_delta = delta + 1;
    }
    return input.size == 0;
}

static bool read_records(Run *run) {
    Item *items = run->items;
    for (Batch *batch = run->batches; batch < run->batches + run->batch_count; batch++) {
        batch->items = items;
        items += batch->count;
        if (!read_batch(batch)) return false;
    }
    return true;
}
