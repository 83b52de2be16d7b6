/* The compiled record codec: the per-record loops of the client, and of nodes for Kafka's records.
 *
 * Python is the reference, and this is its fast path. What is unusual or wrong is declined here,
 * never judged: the caller then does the same in Python, which gives the result or the error.
 * `compiled.py` documents the functions; `proto/streamlog/v1/record.proto` is the format.
 *
 * Invariant: serialized input is read by `read_varint`, `read_field` and `read_sized` only, which
 * check each length against what is left.
 * Invariant: output is sized and then written by the same code, from input that can not change in
 * between.
 */
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

/* Protobuf's tags: field number << 3 | wire type. */
enum {
    WIRE_TYPE_MASK = 7,
    VARINT = 0,
    DELIMITED = 2,
    SET_RECORD = 1 << 3 | DELIMITED,
    RECORD_KEY = 1 << 3 | DELIMITED,
    RECORD_VALUE = 2 << 3 | DELIMITED,
    RECORD_HEADER = 3 << 3 | DELIMITED,
    RECORD_OFFSET_DELTA = 4 << 3 | VARINT,
    RECORD_TIMESTAMP_DELTA = 5 << 3 | VARINT,
    RECORD_ID = 6 << 3 | DELIMITED,
    RECORD_EXPIRES_AT = 7 << 3 | VARINT,
    HEADER_NAME = 1 << 3 | DELIMITED,
    HEADER_VALUE = 2 << 3 | DELIMITED,
};

/* As in produce/record_encoder.py. */
enum { RECORDS_MAX = 16384, HEADERS_MAX = 255, HEADER_NAME_BYTES_MAX = 255 };
static const int64_t TIMESTAMP_MS_MAX = (INT64_C(1) << 62) - 1;

/* Bytes that somebody else owns; `data` is NULL for null. */
typedef struct {
    const uint8_t *data;
    size_t size;
} Span;

typedef struct {
    Span name, value;
} Header;

/* Where bytes are written; while `data` is NULL they are only counted. */
typedef struct {
    uint8_t *data;
    size_t size;
} Output;

static inline Span span_of(PyObject *bytes) {
    return (Span){(const uint8_t *)PyBytes_AS_STRING(bytes), (size_t)PyBytes_GET_SIZE(bytes)};
}

static inline void write_bytes(Output *output, const void *data, size_t size) {
    if (output->data && size) memcpy(output->data + output->size, data, size);
    output->size += size;
}

/* Parsing: false means declined. None of it needs the interpreter's lock. ---------------------- */

typedef struct {
    uint64_t tag, number;
    Span bytes;
} Field;

/* What the deltas of a batch's records are added to. */
typedef struct {
    long long offset, timestamp_ms;
    int is_append_time;
} Base;

typedef struct {
    int64_t offset, timestamp_ms;
    Span key, value;
    Span fields; /* All of them, for `read_header`. */
    Py_ssize_t header_count;
} StoredRecord;

/* Takes the shortest encoding of a number of up to 64 bits. */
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

static inline bool read_field(Span *input, Field *field) {
    if (!read_varint(input, &field->tag) || !read_varint(input, &field->number)) return false;
    field->bytes = (Span){input->data, 0};
    if ((field->tag & WIRE_TYPE_MASK) == VARINT) return true;
    if ((field->tag & WIRE_TYPE_MASK) != DELIMITED || field->number > input->size) return false;
    field->bytes.size = (size_t)field->number;
    input->data += field->bytes.size;
    input->size -= field->bytes.size;
    return true;
}

/* The next record of a RecordSet. */
static inline bool read_record(Span *input, const Base *base, StoredRecord *record) {
    Field field;
    if (!read_field(input, &field) || field.tag != SET_RECORD) return false;
    *record = (StoredRecord){.fields = field.bytes};
    uint64_t offset_delta = 0, zigzag = 0;
    for (Span rest = record->fields; rest.size > 0;) {
        if (!read_field(&rest, &field)) return false;
        switch (field.tag) {
        case RECORD_KEY: record->key = field.bytes; break;
        case RECORD_VALUE: record->value = field.bytes; break;
        case RECORD_HEADER: record->header_count++; break;
        case RECORD_OFFSET_DELTA: offset_delta = field.number; break;
        case RECORD_TIMESTAMP_DELTA: zigzag = field.number; break;
        case RECORD_ID:
        case RECORD_EXPIRES_AT: break; /* Consumers are not given these. */
        default: return false;
        }
    }
    int64_t delta_ms = base->is_append_time ? 0 : (int64_t)(zigzag >> 1) ^ -(int64_t)(zigzag & 1);
    return offset_delta <= UINT32_MAX &&
           !__builtin_add_overflow(base->offset, (int64_t)offset_delta, &record->offset) &&
           !__builtin_add_overflow(base->timestamp_ms, delta_ms, &record->timestamp_ms);
}

/* The next header among a record's fields: a name, then a value or nothing. */
static bool read_header(Span *fields, Header *header) {
    Field field;
    do {
        if (!read_field(fields, &field)) return false;
    } while (field.tag != RECORD_HEADER);
    Span rest = field.bytes;
    if (!read_field(&rest, &field) || field.tag != HEADER_NAME) return false;
    *header = (Header){.name = field.bytes};
    if (rest.size == 0) return true;
    if (!read_field(&rest, &field) || field.tag != HEADER_VALUE) return false;
    header->value = field.bytes;
    return rest.size == 0;
}

/* To records. From here on, NULL or false without an exception means declined. ----------------- */

/* For failures that the Python path has its own answer to. */
static void decline_on(PyObject *exception) {
    if (PyErr_ExceptionMatches(exception)) PyErr_Clear();
}

static PyObject *none_if_declined(PyObject *result) {
    return result || PyErr_Occurred() ? result : Py_NewRef(Py_None);
}

static inline PyObject *new_bytes_or_none(Span span) {
    if (!span.data) return Py_NewRef(Py_None);
    return PyBytes_FromStringAndSize((const char *)span.data, (Py_ssize_t)span.size);
}

static PyObject *new_text(Span span) {
    PyObject *text = PyUnicode_DecodeUTF8((const char *)span.data, (Py_ssize_t)span.size, NULL);
    if (!text) decline_on(PyExc_UnicodeDecodeError);
    return text;
}

/* A tuple for immutable items. It can be in no cycle, so the garbage collector need not see it. */
static inline PyObject *new_tuple(PyTypeObject *type, Py_ssize_t size) {
    PyObject *tuple = type == &PyTuple_Type ? PyTuple_New(size) : type->tp_alloc(type, size);
    if (!tuple || size == 0) return tuple;
#if PY_VERSION_HEX >= 0x030E0000
    ((PyTupleObject *)tuple)->ob_hash = -1; /* Not computed yet. */
#endif
    PyObject_GC_UnTrack(tuple);
    return tuple;
}

/* The tuple takes over the reference; false when the item could not be made. */
static inline bool set_item(PyObject *tuple, Py_ssize_t index, PyObject *item) {
    PyTuple_SET_ITEM(tuple, index, item);
    return item != NULL;
}

static PyObject *new_header(Span *fields) {
    Header header;
    PyObject *pair = read_header(fields, &header) ? new_tuple(&PyTuple_Type, 2) : NULL;
    if (pair && set_item(pair, 0, new_text(header.name)) &&
        set_item(pair, 1, new_bytes_or_none(header.value)))
        return pair;
    Py_XDECREF(pair);
    return NULL;
}

static PyObject *new_headers(const StoredRecord *stored) {
    Span fields = stored->fields;
    PyObject *headers = new_tuple(&PyTuple_Type, stored->header_count);
    for (Py_ssize_t index = 0; headers && index < stored->header_count; index++) {
        if (!set_item(headers, index, new_header(&fields))) Py_CLEAR(headers);
    }
    return headers;
}

/* What neighbouring records have in common; `timestamp` is owned. */
typedef struct {
    PyTypeObject *type;
    PyObject *topic, *partition, *timestamp;
    int64_t timestamp_ms;
} Shared;

static inline PyObject *new_timestamp(Shared *shared, int64_t timestamp_ms) {
    if (!shared->timestamp || shared->timestamp_ms != timestamp_ms) {
        Py_XSETREF(shared->timestamp, PyLong_FromLongLong(timestamp_ms));
        shared->timestamp_ms = timestamp_ms;
    }
    return Py_XNewRef(shared->timestamp);
}

static inline PyObject *new_record(Shared *shared, const StoredRecord *stored) {
    PyObject *record = new_tuple(shared->type, 7);
    if (record && set_item(record, 0, Py_NewRef(shared->topic)) &&
        set_item(record, 1, Py_NewRef(shared->partition)) &&
        set_item(record, 2, PyLong_FromLongLong(stored->offset)) &&
        set_item(record, 3, new_timestamp(shared, stored->timestamp_ms)) &&
        set_item(record, 4, new_bytes_or_none(stored->key)) &&
        set_item(record, 5, new_bytes_or_none(stored->value)) &&
        set_item(record, 6, new_headers(stored)))
        return record;
    Py_XDECREF(record);
    return NULL;
}

static PyObject *decode_records(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *serialized;
    Base base;
    Shared shared = {0};
    if (!PyArg_ParseTuple(args, "S(LLp)O!UO!", &serialized, &base.offset, &base.timestamp_ms,
                          &base.is_append_time, &PyType_Type, &shared.type, &shared.topic,
                          &PyLong_Type, &shared.partition)) {
        decline_on(PyExc_OverflowError);
        return none_if_declined(NULL);
    }
    if (shared.type->tp_base != &PyTuple_Type)
        return PyErr_Format(PyExc_TypeError, "%R is no named tuple", shared.type);
    PyObject *records = PyList_New(0);
    for (Span input = span_of(serialized); records && input.size > 0;) {
        StoredRecord stored;
        PyObject *record = NULL;
        if (read_record(&input, &base, &stored)) record = new_record(&shared, &stored);
        if (!record || PyList_Append(records, record) < 0) Py_CLEAR(records);
        Py_XDECREF(record);
    }
    Py_XDECREF(shared.timestamp);
    return none_if_declined(records);
}

/* To columns, as consume/columns.py describes them. -------------------------------------------- */

typedef struct {
    Py_ssize_t length;
    bool has_nulls;
    Output validity, offsets, data;
} BinaryColumn;

typedef struct {
    Output offsets, timestamps_ms, header_offsets;
    BinaryColumn keys, values, header_names, header_values;
} Columns;

/* No number is larger than the input's size, which `decode_columns` has checked. */
static inline void write_int32(Output *output, size_t number) {
    write_bytes(output, &(int32_t){(int32_t)number}, sizeof(int32_t));
}

static inline void write_item(BinaryColumn *column, Span item) {
    size_t index = (size_t)column->length++;
    if (index % 8 == 0) write_bytes(&column->validity, &(uint8_t){0}, 1);
    if (!item.data)
        column->has_nulls = true;
    else if (column->validity.data)
        column->validity.data[index / 8] |= (uint8_t)(1 << index % 8);
    write_bytes(&column->data, item.data, item.size);
    write_int32(&column->offsets, column->data.size);
}

static bool write_columns(Columns *columns, Span input, const Base *base) {
    write_int32(&columns->keys.offsets, 0);
    write_int32(&columns->values.offsets, 0);
    write_int32(&columns->header_offsets, 0);
    write_int32(&columns->header_names.offsets, 0);
    write_int32(&columns->header_values.offsets, 0);
    while (input.size > 0) {
        StoredRecord record;
        if (!read_record(&input, base, &record)) return false;
        write_bytes(&columns->offsets, &record.offset, sizeof(int64_t));
        write_bytes(&columns->timestamps_ms, &record.timestamp_ms, sizeof(int64_t));
        write_item(&columns->keys, record.key);
        write_item(&columns->values, record.value);
        for (Py_ssize_t index = 0; index < record.header_count; index++) {
            Header header;
            if (!read_header(&record.fields, &header)) return false;
            /* No name begins within a character: then each is UTF-8 if all together are. */
            if (header.name.size > 0 && (header.name.data[0] & 0xC0) == 0x80) return false;
            write_item(&columns->header_names, header.name);
            write_item(&columns->header_values, header.value);
        }
        write_int32(&columns->header_offsets, (size_t)columns->header_names.length);
    }
    return true;
}

/* Bytes of the size that was counted; the output is written there from now on. */
static PyObject *new_buffer(Output *output) {
    PyObject *buffer = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)output->size);
    if (buffer) *output = (Output){(uint8_t *)PyBytes_AS_STRING(buffer), 0};
    return buffer;
}

static PyObject *new_binary_buffers(BinaryColumn *column) {
    Py_ssize_t length = column->length;
    column->length = 0;
    PyObject *fields = new_tuple(&PyTuple_Type, 4);
    if (fields && set_item(fields, 0, PyLong_FromSsize_t(length)) &&
        set_item(fields, 1,
                 column->has_nulls ? new_buffer(&column->validity) : Py_NewRef(Py_None)) &&
        set_item(fields, 2, new_buffer(&column->offsets)) &&
        set_item(fields, 3, new_buffer(&column->data)))
        return fields;
    Py_XDECREF(fields);
    return NULL;
}

static PyObject *new_buffers(Columns *columns) {
    PyObject *fields = new_tuple(&PyTuple_Type, 8);
    if (fields && set_item(fields, 0, PyLong_FromSsize_t(columns->keys.length)) &&
        set_item(fields, 1, new_buffer(&columns->offsets)) &&
        set_item(fields, 2, new_buffer(&columns->timestamps_ms)) &&
        set_item(fields, 3, new_binary_buffers(&columns->keys)) &&
        set_item(fields, 4, new_binary_buffers(&columns->values)) &&
        set_item(fields, 5, new_buffer(&columns->header_offsets)) &&
        set_item(fields, 6, new_binary_buffers(&columns->header_names)) &&
        set_item(fields, 7, new_binary_buffers(&columns->header_values)))
        return fields;
    Py_XDECREF(fields);
    return NULL;
}

static bool write_columns_unlocked(Columns *columns, Span input, const Base *base) {
    PyThreadState *thread = PyEval_SaveThread();
    bool is_written = write_columns(columns, input, base);
    PyEval_RestoreThread(thread);
    return is_written;
}

static bool is_utf8(Output output) {
    PyObject *text = new_text((Span){output.data, output.size});
    if (!text) return false;
    Py_DECREF(text);
    return true;
}

static PyObject *decode_columns(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *serialized;
    Base base;
    if (!PyArg_ParseTuple(args, "S(LLp)", &serialized, &base.offset, &base.timestamp_ms,
                          &base.is_append_time)) {
        decline_on(PyExc_OverflowError);
        return none_if_declined(NULL);
    }
    Span input = span_of(serialized);
    Columns columns = {0};
    /* A record has two bytes at least, and takes eight in a column of numbers. */
    if (input.size > INT32_MAX / 4 || !write_columns_unlocked(&columns, input, &base))
        Py_RETURN_NONE;
    PyObject *buffers = new_buffers(&columns);
    if (buffers && write_columns_unlocked(&columns, input, &base) &&
        is_utf8(columns.header_names.data))
        return buffers;
    Py_XDECREF(buffers);
    return none_if_declined(NULL);
}

/* Encoding. ------------------------------------------------------------------------------------ */

/* Its spans are borrowed from the application's objects: no Python code may run while it is used. */
typedef struct {
    Span key, value;
    uint64_t offset_delta, zigzag;
    size_t header_count;
    Header headers[HEADERS_MAX];
} NewRecord;

static inline void write_varint(Output *output, uint64_t number) {
    for (; number >= 0x80; number >>= 7) write_bytes(output, &(uint8_t){number | 0x80}, 1);
    write_bytes(output, &(uint8_t){number}, 1);
}

static inline void write_tagged(Output *output, uint8_t tag, uint64_t number) {
    write_bytes(output, &tag, 1);
    write_varint(output, number);
}

static inline void write_optional(Output *output, uint8_t tag, Span span) {
    if (!span.data) return;
    write_tagged(output, tag, span.size);
    write_bytes(output, span.data, span.size);
}

static inline void write_header_fields(Output *output, const Header *header) {
    write_optional(output, HEADER_NAME, header->name);
    write_optional(output, HEADER_VALUE, header->value);
}

static inline void write_record_fields(Output *output, const NewRecord *record) {
    write_optional(output, RECORD_KEY, record->key);
    write_optional(output, RECORD_VALUE, record->value);
    for (size_t index = 0; index < record->header_count; index++) {
        Output counted = {0};
        write_header_fields(&counted, &record->headers[index]);
        write_tagged(output, RECORD_HEADER, counted.size);
        write_header_fields(output, &record->headers[index]);
    }
    if (record->offset_delta) write_tagged(output, RECORD_OFFSET_DELTA, record->offset_delta);
    if (record->zigzag) write_tagged(output, RECORD_TIMESTAMP_DELTA, record->zigzag);
}

/* So small that the sizes of all parts of a record add up without overflow. */
static inline bool take_bytes_or_none(PyObject *object, Span *span) {
    *span = PyBytes_CheckExact(object) ? span_of(object) : (Span){0};
    return (span->data || object == Py_None) && span->size < PY_SSIZE_T_MAX / 512;
}

/* An int in the range of timestamps: the difference of two fits in 64 bits. */
static inline bool take_number(PyObject *object, int64_t *number) {
    if (!PyLong_CheckExact(object)) return false;
    int overflow;
    *number = PyLong_AsLongLongAndOverflow(object, &overflow);
    return !overflow && -TIMESTAMP_MS_MAX <= *number && *number <= TIMESTAMP_MS_MAX;
}

static bool take_header(PyObject *name, PyObject *value, NewRecord *record) {
    if (record->header_count == HEADERS_MAX || !PyUnicode_CheckExact(name)) return false;
    Py_ssize_t size;
    const char *text = PyUnicode_AsUTF8AndSize(name, &size);
    if (!text) decline_on(PyExc_UnicodeEncodeError);
    if (!text || size < 1 || size > HEADER_NAME_BYTES_MAX) return false;
    Header *header = &record->headers[record->header_count++];
    header->name = (Span){(const uint8_t *)text, (size_t)size};
    return take_bytes_or_none(value, &header->value);
}

static inline bool is_list_or_tuple(PyObject *object) {
    return PyList_CheckExact(object) || PyTuple_CheckExact(object);
}

static bool take_headers(PyObject *headers, NewRecord *record) {
    record->header_count = 0;
    if (PyDict_CheckExact(headers)) {
        PyObject *name, *value;
        for (Py_ssize_t position = 0; PyDict_Next(headers, &position, &name, &value);) {
            if (!take_header(name, value, record)) return false;
        }
        return true;
    }
    if (!is_list_or_tuple(headers)) return headers == Py_None;
    for (Py_ssize_t index = 0; index < PySequence_Fast_GET_SIZE(headers); index++) {
        PyObject *pair = PySequence_Fast_GET_ITEM(headers, index);
        if (!is_list_or_tuple(pair) || PySequence_Fast_GET_SIZE(pair) != 2) return false;
        PyObject **items = PySequence_Fast_ITEMS(pair);
        if (!take_header(items[0], items[1], record)) return false;
    }
    return true;
}

/* Into the open batches of produce/partition_queue.py. ----------------------------------------- */

/* Names of the attributes of PartitionQueue and OutgoingRecordBatch. */
static PyObject *OPEN_BATCH, *OVERDUE, *CONTENT, *COUNT, *RESERVED_BYTES, *FIRST_TIMESTAMP_MS,
    *DEFAULT_TIMESTAMP_MS, *MAX_TIMESTAMP_MS;

/* The parts of a record, in the order of the tuples of `send_many`. */
enum { KEY, VALUE, TIMESTAMP, HEADERS, PARTS };

/* An OutgoingRecordBatch's attributes, from `load_batch` until `store_batch`; both objects are owned. */
typedef struct {
    PyObject *object, *content;
    int64_t count, reserved_bytes, first_ms, default_ms, max_ms;
    bool has_new_count, has_new_max;
} Batch;

static bool get_number(PyObject *object, PyObject *name, int64_t *number) {
    PyObject *value = PyObject_GetAttr(object, name);
    bool is_taken = value && take_number(value, number);
    Py_XDECREF(value);
    return is_taken;
}

static bool set_number(PyObject *object, PyObject *name, int64_t number) {
    PyObject *value = PyLong_FromLongLong(number);
    bool is_set = value && PyObject_SetAttr(object, name, value) == 0;
    Py_XDECREF(value);
    return is_set;
}

static bool load_batch(Batch *batch, PyObject *object) {
    *batch = (Batch){.object = Py_NewRef(object), .content = PyObject_GetAttr(object, CONTENT)};
    return batch->content && PyByteArray_CheckExact(batch->content) &&
           get_number(object, COUNT, &batch->count) &&
           get_number(object, RESERVED_BYTES, &batch->reserved_bytes) &&
           get_number(object, FIRST_TIMESTAMP_MS, &batch->first_ms) &&
           get_number(object, DEFAULT_TIMESTAMP_MS, &batch->default_ms) &&
           get_number(object, MAX_TIMESTAMP_MS, &batch->max_ms);
}

static bool load_open_batch(Batch *batch, PyObject *queue, int64_t now_ms) {
    PyObject *object = PyObject_GetAttr(queue, OPEN_BATCH);
    PyObject *overdue = object ? PyObject_GetAttr(queue, OVERDUE) : NULL;
    bool is_loaded = overdue && object != Py_None && load_batch(batch, object);
    if (overdue == Py_True) batch->default_ms = now_ms;
    Py_XDECREF(object);
    Py_XDECREF(overdue);
    return is_loaded;
}

/* Follows each load, whatever came of it; false when an exception is set. */
static bool store_batch(Batch *batch) {
    decline_on(PyExc_MemoryError); /* The records before it are in the content, and must count. */
    bool is_stored =
        !PyErr_Occurred() &&
        (!batch->has_new_count || set_number(batch->object, COUNT, batch->count)) &&
        (!batch->has_new_max || set_number(batch->object, MAX_TIMESTAMP_MS, batch->max_ms));
    Py_XDECREF(batch->object);
    Py_XDECREF(batch->content);
    *batch = (Batch){0};
    return is_stored;
}

/* Adds the whole record within the batch's reservation, or nothing. */
static bool append(Batch *batch, PyObject *const parts[PARTS]) {
    NewRecord record;
    int64_t timestamp_ms = batch->default_ms;
    if (batch->count >= RECORDS_MAX || !take_bytes_or_none(parts[KEY], &record.key) ||
        !take_bytes_or_none(parts[VALUE], &record.value) ||
        (parts[TIMESTAMP] != Py_None && !take_number(parts[TIMESTAMP], &timestamp_ms)) ||
        !take_headers(parts[HEADERS], &record))
        return false;
    int64_t delta_ms = timestamp_ms - batch->first_ms;
    record.zigzag = delta_ms < 0 ? ~((uint64_t)delta_ms << 1) : (uint64_t)delta_ms << 1;
    record.offset_delta = (uint64_t)batch->count;

    Output fields = {0}, prefix = {0};
    write_record_fields(&fields, &record);
    write_tagged(&prefix, SET_RECORD, fields.size);
    Py_ssize_t start = PyByteArray_GET_SIZE(batch->content), end;
    if (__builtin_add_overflow(start, prefix.size + fields.size, &end) ||
        end > batch->reserved_bytes || PyByteArray_Resize(batch->content, end) < 0)
        return false;
    Output output = {(uint8_t *)PyByteArray_AS_STRING(batch->content), (size_t)start};
    write_tagged(&output, SET_RECORD, fields.size);
    write_record_fields(&output, &record);

    batch->count++;
    batch->has_new_count = true;
    if (timestamp_ms > batch->max_ms) {
        batch->max_ms = timestamp_ms;
        batch->has_new_max = true;
    }
    return true;
}

static PyObject *append_record(PyObject *Py_UNUSED(module), PyObject *const *args,
                               Py_ssize_t count) {
    if (count != 1 + PARTS)
        return PyErr_Format(PyExc_TypeError, "%zd arguments; give %d", count, 1 + PARTS);
    Batch batch;
    bool is_taken = load_batch(&batch, args[0]) && append(&batch, args + 1);
    return store_batch(&batch) ? PyBool_FromLong(is_taken) : NULL;
}

/* A record is a value, or a tuple of its first two to four parts. */
static inline bool take_parts(PyObject *record, PyObject *parts[PARTS]) {
    Py_ssize_t given = PyTuple_CheckExact(record) ? PyTuple_GET_SIZE(record) : 0;
    for (Py_ssize_t index = 0; index < PARTS; index++)
        parts[index] = index < given ? PyTuple_GET_ITEM(record, index) : Py_None;
    if (given < 2) parts[VALUE] = record; /* A short tuple is declined as a value. */
    return given <= PARTS;
}

/* The queue of the key's partition, borrowed from the tuple. */
static PyObject *queue_of(PyObject *key, PyObject *queues, PyObject *hash_function) {
    if (!PyBytes_CheckExact(key) || PyTuple_GET_SIZE(queues) == 0) return NULL;
    int64_t hash;
    PyObject *result = PyObject_CallOneArg(hash_function, key);
    bool is_taken = result && take_number(result, &hash) && hash >= 0;
    Py_XDECREF(result);
    return is_taken ? PyTuple_GET_ITEM(queues, hash % PyTuple_GET_SIZE(queues)) : NULL;
}

static PyObject *append_records(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *records, *sticky, *queues, *hash_function, *now;
    Py_ssize_t index, stop;
    int64_t now_ms;
    if (!PyArg_ParseTuple(args, "OnnOO!OO", &records, &index, &stop, &sticky, &PyTuple_Type,
                          &queues, &hash_function, &now))
        return NULL;
    bool is_taken = is_list_or_tuple(records) && index >= 0 && take_number(now, &now_ms);
    Batch batch = {0};
    PyObject *loaded = NULL;
    /* Another thread may change the list while a key is hashed: its size is read each time, and
     * the record is held. */
    while (is_taken && index < stop && index < PySequence_Fast_GET_SIZE(records)) {
        PyObject *record = Py_NewRef(PySequence_Fast_GET_ITEM(records, index));
        PyObject *parts[PARTS], *queue = NULL;
        if (take_parts(record, parts))
            queue = parts[KEY] == Py_None ? sticky : queue_of(parts[KEY], queues, hash_function);
        if (queue && queue != loaded)
            loaded = store_batch(&batch) && load_open_batch(&batch, queue, now_ms) ? queue : NULL;
        is_taken = queue && loaded && append(&batch, parts);
        if (is_taken) index++;
        Py_DECREF(record);
    }
    return store_batch(&batch) ? PyLong_FromSsize_t(index) : NULL;
}

/* Kafka's records, as in model/kafka_records.py. Their varints are zigzag: n >= 0 is 2 n. ------- */

enum { NULL_SIZE = 1, PIECE_BYTES = 1 << 20, UNLOCKED_FROM_BYTES = 1 << 16 };

/* For little work, getting the interpreter's lock back would cost more than holding it. */
static PyThreadState *unlock_for(Span input) {
    return input.size >= UNLOCKED_FROM_BYTES ? PyEval_SaveThread() : NULL;
}

static void lock_again(PyThreadState *state) {
    if (state) PyEval_RestoreThread(state);
}

static inline bool read_sized(Span *input, Span *content) {
    uint64_t size;
    *content = (Span){0};
    if (!read_varint(input, &size)) return false;
    if (size & 1 || size / 2 > input->size) return size == NULL_SIZE;
    *content = (Span){input->data, size / 2};
    input->data += content->size;
    input->size -= content->size;
    return true;
}

static inline bool read_count(Span *input, uint64_t count_max, uint64_t *count) {
    return read_varint(input, count) && !(*count & 1) && (*count /= 2) <= count_max;
}

static inline bool read_kafka_record(Span *input, NewRecord *record, int64_t *delta_ms) {
    Span rest;
    uint64_t attributes, header_count;
    if (!read_sized(input, &rest) || !read_count(&rest, 0, &attributes) ||
        !read_varint(&rest, &record->zigzag) ||
        !read_count(&rest, INT32_MAX, &record->offset_delta) || !read_sized(&rest, &record->key) ||
        !read_sized(&rest, &record->value) || !read_count(&rest, HEADERS_MAX, &header_count))
        return false;
    record->header_count = header_count;
    for (Header *header = record->headers; header < record->headers + header_count; header++)
        if (!read_sized(&rest, &header->name) || !read_sized(&rest, &header->value)) return false;
    *delta_ms = (int64_t)(record->zigzag >> 1) ^ -(int64_t)(record->zigzag & 1);
    return rest.size == 0;
}

/* Whether this is UTF-8 (RFC 3629): no overlong form, no surrogate, nothing above U+10FFFF.
 * Unlike is_utf8, it runs without the interpreter's lock. */
static bool is_text(Span text) {
    for (size_t at = 0; at < text.size;) {
        uint32_t point = text.data[at++];
        if (point < 0x80) continue;
        size_t more = point >= 0xF0 ? 3 : point >= 0xE0 ? 2 : 1;
        if (point < 0xC0 || point > 0xF4 || more > text.size - at) return false;
        uint32_t least = more == 3 ? 0x10000 : more == 2 ? 0x800 : 0x80;
        for (point &= 0x3Fu >> more; more > 0; more--, at++) {
            if ((text.data[at] & 0xC0) != 0x80) return false;
            point = point << 6 | (text.data[at] & 0x3F);
        }
        if (point < least || point > 0x10FFFF || (point >= 0xD800 && point < 0xE000)) return false;
    }
    return true;
}

/* Python judges and converts the names that are null, empty or not UTF-8. */
static inline bool has_plain_names(const NewRecord *record) {
    for (size_t index = 0; index < record->header_count; index++) {
        Span name = record->headers[index].name;
        if (name.size == 0 || !is_text(name)) return false;
    }
    return true;
}

static PyObject *check_kafka_records(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *plain;
    Py_ssize_t count, found = 0;
    if (!PyArg_ParseTuple(args, "Sn", &plain, &count)) return NULL;
    Span input = span_of(plain);
    NewRecord record;
    int64_t delta_ms, least = INT64_MAX, greatest = INT64_MIN;
    PyThreadState *state = unlock_for(input);
    for (; found < count && read_kafka_record(&input, &record, &delta_ms); found++) {
        if (record.offset_delta != (uint64_t)found || !has_plain_names(&record)) break;
        least = Py_MIN(least, delta_ms);
        greatest = Py_MAX(greatest, delta_ms);
    }
    lock_again(state);
    if (found != count || input.size > 0) Py_RETURN_NONE;
    return Py_BuildValue("LL", (long long)least, (long long)greatest);
}

/* Gives -1 if every record has a key. */
static PyObject *first_without_key(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *plain;
    int is_kafka;
    if (!PyArg_ParseTuple(args, "Sp", &plain, &is_kafka)) return NULL;
    Span input = span_of(plain);
    NewRecord kafka;
    StoredRecord native;
    int64_t delta_ms;
    Py_ssize_t index = -1;
    bool is_read = true, has_key = true;
    PyThreadState *state = unlock_for(input);
    for (; is_read && has_key && input.size > 0; index++) {
        is_read = is_kafka ? read_kafka_record(&input, &kafka, &delta_ms)
                           : read_record(&input, &(Base){0}, &native);
        has_key = is_read && (is_kafka ? kafka.key : native.key).data;
    }
    lock_again(state);
    if (!is_read) Py_RETURN_NONE;
    return PyLong_FromSsize_t(has_key ? -1 : index);
}

typedef struct {
    Span input; /* What is left of it. */
    Output output;
    Py_ssize_t count;
    long long greatest_delta_ms;
    long long sparse_span; /* The number of offsets of a sparse native batch, and otherwise 0. */
} Conversion;

static bool write_native_records(Conversion *work) {
    NewRecord record;
    const uint8_t *start = work->input.data;
    do {
        int64_t delta_ms;
        if (!read_kafka_record(&work->input, &record, &delta_ms) || !has_plain_names(&record))
            return false;
        work->greatest_delta_ms = Py_MAX(work->greatest_delta_ms, delta_ms);
        record.offset_delta = (uint64_t)work->count++;
        Output counted = {0};
        write_record_fields(&counted, &record);
        write_tagged(&work->output, SET_RECORD, counted.size);
        write_record_fields(&work->output, &record);
    } while (work->input.size && work->count < RECORDS_MAX && work->input.data - start < PIECE_BYTES);
    return true;
}

static inline void write_sized(Output *output, Span content) {
    write_varint(output, content.data ? 2 * (uint64_t)content.size : NULL_SIZE);
    write_bytes(output, content.data, content.size);
}

static inline bool write_kafka_fields(Output *output, StoredRecord record, int64_t number) {
    write_varint(output, 0);
    write_varint(output, (uint64_t)record.timestamp_ms << 1 ^ -(uint64_t)(record.timestamp_ms < 0));
    write_varint(output, 2 * (uint64_t)number);
    write_sized(output, record.key);
    write_sized(output, record.value);
    write_varint(output, 2 * (uint64_t)record.header_count);
    for (Header header; record.header_count-- > 0;) {
        if (!read_header(&record.fields, &header)) return false;
        write_sized(output, header.name);
        write_sized(output, header.value);
    }
    return true;
}

/* As in model/sparse.py, only the records of a sparse batch are numbered by their own deltas. */
static bool write_kafka_records(Conversion *work) {
    int64_t last = -1;
    for (StoredRecord record; work->input.size > 0; work->count++) {
        if (!read_record(&work->input, &(Base){0}, &record) ||
            (work->sparse_span && (record.offset <= last || record.offset >= work->sparse_span)))
            return false;
        last = work->sparse_span ? record.offset : work->count;
        Output counted = {0};
        if (!write_kafka_fields(&counted, record, last)) return false;
        write_varint(&work->output, 2 * (uint64_t)counted.size);
        write_kafka_fields(&work->output, record, last);
    }
    return true;
}

/* The bytes that `write` makes of the work's input. */
static PyObject *convert(Conversion *work, bool (*write)(Conversion *)) {
    Conversion counted = *work;
    PyThreadState *state = unlock_for(work->input);
    bool is_taken = write(&counted);
    lock_again(state);
    if (!is_taken) return NULL;
    PyObject *result = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)counted.output.size);
    if (!result) return NULL;
    work->output.data = (uint8_t *)PyBytes_AS_STRING(result);
    state = unlock_for(work->input);
    write(work);
    lock_again(state);
    return result;
}

static PyObject *kafka_to_native(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *plain;
    Py_ssize_t start;
    if (!PyArg_ParseTuple(args, "Sn", &plain, &start)) return NULL;
    Span all = span_of(plain);
    if ((size_t)start >= all.size) Py_RETURN_NONE;
    Conversion work = {{all.data + start, all.size - (size_t)start}, .greatest_delta_ms = LLONG_MIN};
    PyObject *records = convert(&work, write_native_records);
    if (!records) return none_if_declined(NULL);
    Py_ssize_t end = work.input.data - all.data;
    return Py_BuildValue("NnLn", records, work.count, work.greatest_delta_ms, end);
}

static PyObject *native_to_kafka(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *serialized;
    long long count = 0, span = 0;
    if (!PyArg_ParseTuple(args, "S|LL", &serialized, &count, &span)) return NULL;
    Conversion work = {span_of(serialized), .sparse_span = count < span ? span : 0};
    PyObject *records = convert(&work, write_kafka_records);
    if (work.sparse_span && work.count != count) Py_CLEAR(records);
    return none_if_declined(records);
}

/* The module. ---------------------------------------------------------------------------------- */

static PyMethodDef FUNCTIONS[] = {
    {"decode_records", decode_records, METH_VARARGS, NULL},
    {"decode_columns", decode_columns, METH_VARARGS, NULL},
    {"append_record", (PyCFunction)(void (*)(void))append_record, METH_FASTCALL, NULL},
    {"append_records", append_records, METH_VARARGS, NULL},
    {"check_kafka_records", check_kafka_records, METH_VARARGS, NULL},
    {"first_without_key", first_without_key, METH_VARARGS, NULL},
    {"kafka_to_native", kafka_to_native, METH_VARARGS, NULL},
    {"native_to_kafka", native_to_kafka, METH_VARARGS, NULL},
    {0},
};

static PyModuleDef MODULE = {PyModuleDef_HEAD_INIT, .m_name = "streamlog.client._codec",
                             .m_size = -1, .m_methods = FUNCTIONS};

PyMODINIT_FUNC PyInit__codec(void) {
    if (!(OPEN_BATCH = PyUnicode_InternFromString("open_batch")) ||
        !(OVERDUE = PyUnicode_InternFromString("overdue")) ||
        !(CONTENT = PyUnicode_InternFromString("content")) ||
        !(COUNT = PyUnicode_InternFromString("count")) ||
        !(RESERVED_BYTES = PyUnicode_InternFromString("reserved_bytes")) ||
        !(FIRST_TIMESTAMP_MS = PyUnicode_InternFromString("first_timestamp_ms")) ||
        !(DEFAULT_TIMESTAMP_MS = PyUnicode_InternFromString("default_timestamp_ms")) ||
        !(MAX_TIMESTAMP_MS = PyUnicode_InternFromString("max_timestamp_ms")))
        return NULL;
    PyObject *module = PyModule_Create(&MODULE);
    /* hatch_build.py defines the macro. */
    if (module && PyModule_AddStringMacro(module, SOURCE_CHECKSUM) < 0) Py_CLEAR(module);
    return module;
}
