/* The compiled code for frames: it builds, checks and splits them, and gives them Kafka's header.
 *
 * Python is the reference, and this is its fast path. Anything unusual or wrong is declined by
 * returning None. The caller then does the same work in Python, which gives the result or the
 * error. `compiled_frames.py` documents the functions, and `model/batch.py` defines the format.
 *
 * Invariant: all input is in `bytes` objects, which cannot change.
 */
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#ifdef __linux__
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>
#endif

#include "crc32c.h"
#include "frame.h"

/* The attributes of EntryMeta. */
enum { BASE, END, ENTRY_TERM, SIZE_BYTES, IS_CONTROL, MEMBERSHIP, LOG_START, PARSED, ATTRIBUTES };
static const char *const ENTRY_ATTRIBUTES[ATTRIBUTES] = {
    "base", "end", "term", "size_bytes", "control", "membership", "log_start", "parsed"};

static PyObject *draft_names[FIELDS], *payload_name, *entry_names[ATTRIBUTES];

/* Without the processor's CRC32C instruction, every function declines. */
static bool is_supported;

/* Reading. ------------------------------------------------------------------------------------- */

static inline uint32_t stored_crc(const Frame *frame) {
    return (uint32_t)load(frame->data + CRC_AT, 4);
}

static inline unsigned slot_bits(const Frame *frame) {
    if (field(frame, FLAGS) & HAS_DELETE_HORIZON) return 0;
    return field(frame, DELETE_HORIZON_MS) >> SLOT_BITS_SHIFT & SLOT_BITS_MASK;
}

/* As `BatchHeader.positions` for a data frame. Returns false if a position needs over 64 bits. */
static inline bool read_positions(const Frame *frame, uint64_t *base, uint64_t *end) {
    unsigned bits = slot_bits(frame);
    if (!read_end_offset(frame, end) || *end > UINT64_MAX >> bits) return false;
    uint64_t slot = field(frame, DELETE_HORIZON_MS) & ((UINT64_C(1) << bits) - 1);
    *base = field(frame, BASE_OFFSET) << bits | slot;
    *end <<= bits;
    return true;
}

static inline uint32_t computed_crc(const uint8_t *frame, size_t size) {
    return crc_extend(0, frame + CRC_COVERAGE_START, size - CRC_COVERAGE_START);
}

/* Returns `crc` extended by the frame's bytes from `start` on, where start >= CRC_COVERAGE_START.
 * A large frame is not read, because its checksum was verified before and covers those bytes. */
static uint32_t extend_by_rest(uint32_t crc, const Frame *frame, size_t start) {
    size_t size = frame->size - start;
    if (size < CRC_SHIFT_FROM_BYTES) return crc_extend(crc, frame->data + start, size);
    return crc_shift(crc ^ computed_crc(frame->data, start), size) ^ stored_crc(frame);
}

/* Arguments and results. NULL or false without an exception means declined. -------------------- */

#define FUNCTION(name) \
    static PyObject *name(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count)

static PyObject *declined(void) { return PyErr_Occurred() ? NULL : Py_NewRef(Py_None); }

static bool take_count(Py_ssize_t count, Py_ssize_t expected) {
    if (count != expected) PyErr_Format(PyExc_TypeError, "%zd arguments; give %zd", count, expected);
    return count == expected && is_supported;
}

static bool take_bytes(PyObject *object, Span *span) {
    if (!PyBytes_CheckExact(object)) return false;
    *span = (Span){(const uint8_t *)PyBytes_AS_STRING(object), (size_t)PyBytes_GET_SIZE(object)};
    return true;
}

static bool take_number(PyObject *object, Kind kind, uint64_t *number) {
    if (!PyLong_CheckExact(object)) return false;
    *number = kind == I64 ? (uint64_t)PyLong_AsLongLong(object) : PyLong_AsUnsignedLongLong(object);
    if (*number == UINT64_MAX && PyErr_Occurred()) {
        PyErr_Clear(); /* It is out of range. */
        return false;
    }
    return kind != U32 || *number <= UINT32_MAX;
}

static bool take_class(PyObject *object, PyTypeObject *base, PyTypeObject **type) {
    *type = (PyTypeObject *)object;
    if (PyType_Check(object) && (*type)->tp_base == base) return true;
    PyErr_Format(PyExc_TypeError, "%R is not a direct subclass of %s", object, base->tp_name);
    return false;
}

/* The tuple takes over the reference. Returns false if the item could not be made. */
static inline bool set_item(PyObject *tuple, Py_ssize_t index, PyObject *item) {
    PyTuple_SET_ITEM(tuple, index, item);
    return item != NULL;
}

/* A BatchHeader has the frame's size and checksum, the fields, and the payload's size. */
enum { HEADER_FIELDS_AT = 2, HEADER_ITEMS = HEADER_FIELDS_AT + FIELDS + 1 };

static PyObject *new_header(PyTypeObject *type, const Frame *frame) {
    PyObject *header = type->tp_alloc(type, HEADER_ITEMS);
    if (!header) return NULL;
#if PY_VERSION_HEX >= 0x030E0000
    ((PyTupleObject *)header)->ob_hash = -1; /* Not computed yet. */
#endif
    bool is_made = set_item(header, 0, PyLong_FromSize_t(frame->size)) &&
                   set_item(header, 1, PyLong_FromSize_t(stored_crc(frame))) &&
                   set_item(header, HEADER_ITEMS - 1, PyLong_FromSize_t(frame->payload_size));
    for (int index = 0; is_made && index < FIELDS; index++) {
        uint64_t number = field(frame, index);
        is_made = set_item(header, HEADER_FIELDS_AT + index,
                           LAYOUT[index].kind == I64 ? PyLong_FromLongLong((int64_t)number)
                                                     : PyLong_FromUnsignedLongLong(number));
    }
    if (!is_made) Py_CLEAR(header);
    return header;
}

FUNCTION(read_header) {
    Span input;
    uint64_t position;
    PyTypeObject *type;
    Frame frame;
    if (!take_count(count, 3) || !take_bytes(args[0], &input) ||
        !take_number(args[1], U64, &position) || !take_class(args[2], &PyTuple_Type, &type) ||
        !read_frame(input, position, &frame))
        return declined();
    return new_header(type, &frame);
}

FUNCTION(checksum) {
    Span input;
    uint64_t start, end;
    if (!take_count(count, 3) || !take_bytes(args[0], &input) ||
        !take_number(args[1], U64, &start) || !take_number(args[2], U64, &end) || start > end ||
        end > input.size)
        return declined();
    return PyLong_FromSize_t(crc_extend(0, input.data + start, end - start));
}

FUNCTION(extend_checksum) {
    uint64_t before;
    Span input;
    Frame frame;
    if (!take_count(count, 2) || !take_number(args[0], U32, &before) ||
        !take_bytes(args[1], &input) || !read_frame(input, 0, &frame) || frame.size != input.size)
        return declined();
    uint32_t crc = crc_extend((uint32_t)before, frame.data, CRC_COVERAGE_START);
    return PyLong_FromSize_t(extend_by_rest(crc, &frame, CRC_COVERAGE_START));
}

/* Building a frame. ---------------------------------------------------------------------------- */

static inline void store(uint8_t *data, uint64_t number, size_t size) {
    memcpy(data, &number, size);
}

static void store_padded_varint(uint8_t *data, size_t number) {
    for (int index = 0; index < 3; index++, number >>= 7) data[index] = (uint8_t)(number | 0x80);
    data[3] = (uint8_t)number;
}

static bool take_fields(PyObject *draft, uint64_t values[FIELDS]) {
    for (int index = 0; index < FIELDS; index++) {
        if (!draft_names[index]) continue;
        PyObject *value = PyObject_GetAttr(draft, draft_names[index]);
        bool is_taken = value && take_number(value, LAYOUT[index].kind, &values[index]);
        Py_XDECREF(value);
        if (!is_taken) return false;
    }
    return true;
}

static PyObject *new_frame(const uint64_t values[FIELDS], Span payload) {
    size_t size = PREFIX_BYTES + payload.size;
    PyObject *frame = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size);
    if (!frame) return NULL;
    uint8_t *data = (uint8_t *)PyBytes_AS_STRING(frame);
    data[0] = FRAME_TAG;
    store_padded_varint(data + 1, size - FRAME_LENGTH_END);
    data[FRAME_LENGTH_END] = CRC_TAG;
    for (int index = 0; index < FIELDS; index++) {
        size_t tag_size = LAYOUT[index].tag > 0xFF ? 2 : 1;
        store(data + LAYOUT[index].at - tag_size, LAYOUT[index].tag, tag_size);
        store(data + LAYOUT[index].at, values[index], LAYOUT[index].kind == U32 ? 4 : 8);
    }
    store(data + PAYLOAD_TAG_AT, PAYLOAD_TAG, 2);
    store_padded_varint(data + PAYLOAD_LENGTH_AT, payload.size);
    memcpy(data + PREFIX_BYTES, payload.data, payload.size);
    store(data + CRC_AT, computed_crc(data, size), 4);
    return frame;
}

FUNCTION(build_frame) {
    uint64_t values[FIELDS];
    if (!take_count(count, 4) || !take_fields(args[0], values) ||
        !take_number(args[1], U64, &values[BASE_OFFSET]) ||
        !take_number(args[2], U64, &values[TERM]) ||
        !take_number(args[3], I64, &values[DELETE_HORIZON_MS]))
        return declined();
    Span payload;
    PyObject *object = PyObject_GetAttr(args[0], payload_name), *frame = NULL;
    if (object && take_bytes(object, &payload) && payload.size <= LENGTH_MAX - PREFIX_BYTES)
        frame = new_frame(values, payload);
    Py_XDECREF(object);
    return frame ? frame : declined();
}

/* Splitting a run of frames. ------------------------------------------------------------------- */

/* Returns the number of frames, or -1 unless all are valid data frames of this log, in order. */
static Py_ssize_t check_run(Span input, uint64_t topic_id, uint64_t partition, uint64_t bits) {
    Py_ssize_t found = 0;
    uint64_t base, end, last_end = 0, least_term = 1;
    Frame frame;
    for (size_t at = 0; at < input.size; at += frame.size, found++) {
        if (!read_whole_frame(input, at, &frame) ||
            computed_crc(frame.data, frame.size) != stored_crc(&frame))
            return -1;
        uint64_t flags = field(&frame, FLAGS), version = flags & VERSION_MASK;
        if (flags & CONTROL || version < 1 || version > NEWEST_FORMAT_VERSION ||
            field(&frame, TOPIC_ID) != topic_id || field(&frame, PARTITION) != partition ||
            slot_bits(&frame) != bits || !read_positions(&frame, &base, &end) ||
            (found && base != last_end) || field(&frame, TERM) < least_term)
            return -1;
        last_end = end;
        least_term = field(&frame, TERM);
    }
    return found;
}

/* Creates an EntryMeta without running its `__init__`, which only sets these attributes. */
static PyObject *new_entry(PyTypeObject *type, PyTypeObject *header_type, const Frame *frame) {
    uint64_t base_position = 0, end_position = 0;
    read_positions(frame, &base_position, &end_position);
    PyObject *header = new_header(header_type, frame);
    PyObject *base = header ? PyLong_FromUnsignedLongLong(base_position) : NULL;
    PyObject *end = base ? PyLong_FromUnsignedLongLong(end_position) : NULL;
    PyObject *entry = end ? type->tp_alloc(type, 0) : NULL;
    if (entry) {
        PyObject *values[ATTRIBUTES] = {
            [BASE] = base,
            [END] = end,
            [ENTRY_TERM] = PyTuple_GET_ITEM(header, HEADER_FIELDS_AT + TERM),
            [SIZE_BYTES] = PyTuple_GET_ITEM(header, 0),
            [IS_CONTROL] = Py_False,
            [MEMBERSHIP] = Py_None,
            [LOG_START] = Py_None,
            [PARSED] = header,
        };
        for (int index = 0; entry && index < ATTRIBUTES; index++)
            if (PyObject_SetAttr(entry, entry_names[index], values[index]) < 0) Py_CLEAR(entry);
    }
    Py_XDECREF(header);
    Py_XDECREF(base);
    Py_XDECREF(end);
    return entry;
}

FUNCTION(split_frames) {
    Span input;
    uint64_t topic_id, partition, bits;
    PyTypeObject *header_type, *entry_type;
    Py_ssize_t found;
    if (!take_count(count, 6) || !take_bytes(args[0], &input) ||
        !take_number(args[1], U64, &topic_id) || !take_number(args[2], U64, &partition) ||
        !take_number(args[3], U64, &bits) || !take_class(args[4], &PyTuple_Type, &header_type) ||
        !take_class(args[5], &PyBaseObject_Type, &entry_type) ||
        (found = check_run(input, topic_id, partition, bits)) < 0)
        return declined();
    PyObject *entries = PyTuple_New(found), *parts = entries ? PyTuple_New(found) : NULL;
    bool is_made = parts != NULL;
    Frame frame;
    for (size_t at = 0, index = 0; is_made && read_frame(input, at, &frame); at += frame.size) {
        const char *data = (const char *)frame.data;
        is_made = set_item(entries, index, new_entry(entry_type, header_type, &frame)) &&
                  set_item(parts, index++,
                           found == 1 ? Py_NewRef(args[0])
                                      : PyBytes_FromStringAndSize(data, (Py_ssize_t)frame.size));
    }
    PyObject *result = is_made ? PyTuple_Pack(2, entries, parts) : NULL;
    Py_XDECREF(entries);
    Py_XDECREF(parts);
    return result;
}

FUNCTION(has_only_data) {
    Span input;
    Frame frame;
    if (!take_count(count, 1) || !take_bytes(args[0], &input)) return declined();
    for (size_t at = 0; at < input.size; at += frame.size) {
        if (!read_whole_frame(input, at, &frame)) return declined();
        if (field(&frame, FLAGS) & CONTROL) Py_RETURN_FALSE;
    }
    Py_RETURN_TRUE;
}

/* Kafka's batches, as in protocols/kafka/records/batches.py. ----------------------------------- */

enum {
    KAFKA_HEADER_BYTES = 61,
    KAFKA_UNCOUNTED_BYTES = 12,
    KAFKA_CRC_AT = 17,
    KAFKA_CRC_COVERAGE_START = 21,
    KAFKA_MAGIC = 2,
    KAFKA_LOG_APPEND_TIME = 1 << 3,
};

/* Returns Kafka's number of the frame's compression, or -1. */
static inline int kafka_codec(const Frame *frame) {
    static const int NUMBERS[] = {-1, 0, 4, 1, 2, 3};
    uint64_t codec = (field(frame, FLAGS) & CODEC_MASK) >> CODEC_SHIFT;
    return codec < Py_ARRAY_LENGTH(NUMBERS) ? NUMBERS[codec] : -1;
}

/* Whether the batch has a place for each value. A frame with extensions is left to Python. */
static bool fits_kafka(const Frame *frame) {
    return kafka_codec(frame) >= 0 && frame->size == PREFIX_BYTES + frame->payload_size &&
           field(frame, LAST_OFFSET_DELTA) <= INT32_MAX &&
           (!(field(frame, FLAGS) & HAS_PRODUCER) ||
            (field(frame, PRODUCER_ID) <= INT64_MAX && field(frame, PRODUCER_EPOCH) <= INT16_MAX &&
             field(frame, BASE_SEQUENCE) <= INT32_MAX));
}

static inline uint8_t *put_big_endian(uint8_t *data, uint64_t number, size_t size) {
    while (size-- > 0) *data++ = (uint8_t)(number >> 8 * size);
    return data;
}

static uint8_t *put_kafka_batch(uint8_t *batch, const Frame *frame) {
    uint64_t flags = field(frame, FLAGS), no_producer = flags & HAS_PRODUCER ? 0 : UINT64_MAX;
    int attributes = kafka_codec(frame) | (flags & APPEND_TIME ? KAFKA_LOG_APPEND_TIME : 0);
    uint8_t *at = put_big_endian(batch, field(frame, BASE_OFFSET), 8);
    at = put_big_endian(at, KAFKA_HEADER_BYTES - KAFKA_UNCOUNTED_BYTES + frame->payload_size, 4);
    at = put_big_endian(at, UINT64_MAX, 4); /* The leader's epoch is not reported. */
    put_big_endian(at, KAFKA_MAGIC, 1);
    at = put_big_endian(batch + KAFKA_CRC_COVERAGE_START, (uint64_t)attributes, 2);
    at = put_big_endian(at, field(frame, LAST_OFFSET_DELTA), 4);
    at = put_big_endian(at, field(frame, FIRST_TIMESTAMP_MS), 8);
    at = put_big_endian(at, field(frame, MAX_TIMESTAMP_MS), 8);
    at = put_big_endian(at, field(frame, PRODUCER_ID) | no_producer, 8);
    at = put_big_endian(at, field(frame, PRODUCER_EPOCH) | no_producer, 2);
    at = put_big_endian(at, field(frame, BASE_SEQUENCE) | no_producer, 4);
    at = put_big_endian(at, field(frame, RECORD_COUNT), 4);
    uint32_t crc = crc_extend(0, batch + KAFKA_CRC_COVERAGE_START, KAFKA_HEADER_BYTES - KAFKA_CRC_COVERAGE_START);
    put_big_endian(batch + KAFKA_CRC_AT, extend_by_rest(crc, frame, PREFIX_BYTES), 4);
    memcpy(at, frame->data + PREFIX_BYTES, frame->payload_size);
    return at + frame->payload_size;
}

/* A KafkaBatchRun, with the size of its batches in place of their bytes. */
typedef struct {
    uint64_t size, position, frames, end_offset, records, left_out_bytes;
} Run;

static bool measure_run(Run *run, Span input, int64_t room, bool takes_first, uint64_t frames_max) {
    Frame frame;
    for (; run->position < input.size && run->frames < frames_max; run->frames++) {
        uint64_t end;
        if (!read_whole_frame(input, run->position, &frame) || !read_end_offset(&frame, &end) ||
            end > INT64_MAX)
            return false;
        uint64_t flags = field(&frame, FLAGS), size = KAFKA_HEADER_BYTES + frame.payload_size;
        if (!(flags & CONTROL)) {
            if ((flags & VERSION_MASK) != KAFKA_FORMAT_VERSION) break;
            if ((int64_t)(run->size + size) > room && (run->size || !takes_first)) {
                run->left_out_bytes = size;
                break;
            }
            if (!fits_kafka(&frame)) return false;
            run->size += size;
            run->records += field(&frame, RECORD_COUNT);
        }
        run->end_offset = end;
        run->position += frame.size;
    }
    return true;
}

FUNCTION(kafka_batches) {
    Span input;
    uint64_t start, room, frames_max;
    if (!take_count(count, 5) || !take_bytes(args[0], &input) ||
        !take_number(args[1], U64, &start) || !take_number(args[2], I64, &room) ||
        !PyBool_Check(args[3]) || !take_number(args[4], U64, &frames_max))
        return declined();
    Run run = {.position = start};
    if (!measure_run(&run, input, (int64_t)room, args[3] == Py_True, frames_max)) return declined();
    PyObject *batches = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)run.size);
    if (!batches) return NULL;
    uint8_t *output = (uint8_t *)PyBytes_AS_STRING(batches);
    Frame frame;
    for (size_t at = start; at < run.position && read_frame(input, at, &frame); at += frame.size)
        if (!(field(&frame, FLAGS) & CONTROL)) output = put_kafka_batch(output, &frame);
    typedef unsigned long long K;
    return Py_BuildValue("NKKKKK", batches, (K)run.position, (K)run.frames, (K)run.end_offset,
                         (K)run.records, (K)run.left_out_bytes);
}

/* Files. --------------------------------------------------------------------------------------- */

/* Python's `preadv` needs a mutable buffer, from which the result would have to be copied. */
FUNCTION(read_cached) {
#if defined(SYS_preadv2) && defined(RWF_NOWAIT) && SIZE_MAX == UINT64_MAX
    uint64_t descriptor, offset, size;
    if (!take_count(count, 3) || !take_number(args[0], U32, &descriptor) ||
        !take_number(args[1], U64, &offset) || !take_number(args[2], U32, &size))
        return declined();
    PyObject *data = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size);
    if (!data) return NULL;
    struct iovec buffer = {PyBytes_AS_STRING(data), size};
    long read_size;
    Py_BEGIN_ALLOW_THREADS
    read_size = syscall(SYS_preadv2, (long)descriptor, &buffer, 1L, offset, 0L, (long)RWF_NOWAIT);
    Py_END_ALLOW_THREADS
    if (read_size == (long)size) return data;
    Py_DECREF(data);
#endif
    Py_RETURN_NONE;
}

/* The module. ---------------------------------------------------------------------------------- */

#define METHOD(name) {#name, (PyCFunction)(void (*)(void))name, METH_FASTCALL, NULL}

static PyMethodDef FUNCTIONS[] = {
    METHOD(read_header), METHOD(checksum),     METHOD(extend_checksum),
    METHOD(build_frame), METHOD(split_frames), METHOD(has_only_data),
    METHOD(kafka_batches), METHOD(read_cached), {0},
};

static PyModuleDef MODULE = {PyModuleDef_HEAD_INIT, .m_name = "streamlog.extensions._frames",
                             .m_size = -1, .m_methods = FUNCTIONS};

PyMODINIT_FUNC PyInit__frames(void) {
    is_supported = crc_init();
    for (int index = 0; index < FIELDS; index++) {
        const char *name = LAYOUT[index].attribute;
        if (name && !(draft_names[index] = PyUnicode_InternFromString(name))) return NULL;
    }
    for (int index = 0; index < ATTRIBUTES; index++)
        if (!(entry_names[index] = PyUnicode_InternFromString(ENTRY_ATTRIBUTES[index]))) return NULL;
    if (!(payload_name = PyUnicode_InternFromString("payload"))) return NULL;
    PyObject *module = PyModule_Create(&MODULE);
    /* hatch_build.py defines the macro. */
    if (module && PyModule_AddStringMacro(module, SOURCE_CHECKSUM) < 0) Py_CLEAR(module);
    return module;
}
