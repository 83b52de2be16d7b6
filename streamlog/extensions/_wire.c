/* The compiled code for the brokers' protocols: it splits their clients' most frequent frames and
 * the records in which nodes pass messages on, and builds AMQP's deliveries.
 *
 * Python is the reference, and this is its fast path. Anything unusual, incomplete or wrong is
 * declined by returning None. `compiled_wire.py` documents the functions.
 *
 * Invariant: a client's input is in a `bytearray`, which Python code could resize. So a function
 * finds all its spans first, and creates no container, which could run the garbage collector, before
 * it has copied them.
 */
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

typedef struct {
    const char *start, *end;
} Span;

static inline size_t size_of(Span span) { return (size_t)(span.end - span.start); }

/* Gives the first `size_max` bytes of a bytearray. Returns false for any other object. */
static bool take_input(PyObject *object, size_t size_max, Span *input) {
    if (!PyByteArray_CheckExact(object)) return false;
    size_t size = (size_t)PyByteArray_GET_SIZE(object);
    input->start = PyByteArray_AS_STRING(object);
    input->end = input->start + (size < size_max ? size : size_max);
    return true;
}

/* Skips the text if the input begins with it. */
static inline bool skip(Span *input, const char *text) {
    size_t size = strlen(text);
    if (size_of(*input) < size || memcmp(input->start, text, size)) return false;
    input->start += size;
    return true;
}

/* Reads a decimal number of one to seven digits, without a leading zero. */
static bool read_number(Span *input, size_t *number) {
    const char *first = input->start;
    *number = 0;
    while (input->start < input->end && *input->start >= '0' && *input->start <= '9') {
        if (input->start - first == 7) return false;
        *number = *number * 10 + (size_t)(*input->start++ - '0');
    }
    return input->start > first && (*first != '0' || input->start == first + 1);
}

static bool read_span(Span *input, size_t size, Span *span) {
    if (size_of(*input) < size) return false;
    *span = (Span){input->start, input->start + size};
    input->start += size;
    return true;
}

static void release_all(PyObject **items, size_t count) {
    while (count) Py_XDECREF(items[--count]);
}

/* Copies the spans into new `bytes` objects. After a failure, none is left. */
static bool copy_spans(const Span *spans, size_t count, PyObject **items) {
    for (size_t index = 0; index < count; index++) {
        Span span = spans[index];
        items[index] = PyBytes_FromStringAndSize(span.start, (Py_ssize_t)size_of(span));
        if (!items[index]) {
            release_all(items, index);
            return false;
        }
    }
    return true;
}

/* Redis. --------------------------------------------------------------------------------------- */

enum { RESP_BYTES_MAX = 4 << 10, RESP_WORDS_MAX = 99 };

static bool has_line_end(Span span) {
    while ((span.start = memchr(span.start, '\r', size_of(span))))
        if (++span.start < span.end && *span.start == '\n') return true;
    return false;
}

static PyObject *resp_command(PyObject *Py_UNUSED(module), PyObject *buffer) {
    Span input, spans[RESP_WORDS_MAX];
    size_t count, size;
    if (!take_input(buffer, RESP_BYTES_MAX, &input)) Py_RETURN_NONE;
    const char *first = input.start;
    if (!skip(&input, "*") || !read_number(&input, &count) || !skip(&input, "\r\n") || !count ||
        count > RESP_WORDS_MAX)
        Py_RETURN_NONE;
    for (size_t index = 0; index < count; index++)
        if (!skip(&input, "$") || !read_number(&input, &size) || !skip(&input, "\r\n") ||
            !read_span(&input, size, &spans[index]) || !skip(&input, "\r\n") ||
            has_line_end(spans[index]))
            Py_RETURN_NONE;
    Py_ssize_t command_size = input.start - first;
    PyObject *items[RESP_WORDS_MAX];
    if (!copy_spans(spans, count, items)) return NULL;
    PyObject *words = PyList_New((Py_ssize_t)count);
    if (!words) {
        release_all(items, count);
        return NULL;
    }
    for (size_t index = 0; index < count; index++)
        PyList_SET_ITEM(words, (Py_ssize_t)index, items[index]);
    return Py_BuildValue("Nn", words, command_size);
}

/* NATS. ---------------------------------------------------------------------------------------- */

enum { NATS_LINE_BYTES_MAX = 4 << 10, NATS_PAYLOAD_BYTES_MAX = 1 << 20, NATS_WORDS_MAX = 4 };
enum { SUBJECT, REPLY, HEADERS, BODY, NATS_SPANS };

/* Reads the words that follow an operation's name, and its line end. Returns 0 to decline. */
static size_t read_nats_words(Span *line, Span *words) {
    for (size_t count = 0;; count++) {
        bool is_separated = false;
        while (skip(line, " ")) is_separated = true;
        if (skip(line, "\r\n")) return count;
        if (!is_separated || count == NATS_WORDS_MAX) return 0;
        words[count].start = line->start;
        while (line->start < line->end && (unsigned char)*line->start > ' ') line->start++;
        if ((words[count].end = line->start) == words[count].start) return 0;
    }
}

static bool is_number(Span word, size_t *number) {
    return read_number(&word, number) && !size_of(word);
}

static PyObject *nats_publish(PyObject *Py_UNUSED(module), PyObject *buffer) {
    Span input, line, words[NATS_WORDS_MAX], spans[NATS_SPANS];
    if (!take_input(buffer, SIZE_MAX, &input) || !take_input(buffer, NATS_LINE_BYTES_MAX, &line))
        Py_RETURN_NONE;
    const char *first = input.start;
    bool has_headers = skip(&line, "H");
    if (!skip(&line, "PUB")) Py_RETURN_NONE;
    size_t count = read_nats_words(&line, words), sizes = has_headers ? 2 : 1;
    size_t header_size = 0, payload_size;
    if (count < sizes + 1 || count > sizes + 2 || !is_number(words[count - 1], &payload_size) ||
        (has_headers && !is_number(words[count - 2], &header_size)) ||
        payload_size > NATS_PAYLOAD_BYTES_MAX || header_size > payload_size)
        Py_RETURN_NONE;
    spans[SUBJECT] = words[0];
    spans[REPLY] = count == sizes + 2 ? words[1] : (Span){first, first};
    input.start = line.start;
    if (!read_span(&input, header_size, &spans[HEADERS]) ||
        !read_span(&input, payload_size - header_size, &spans[BODY]) || !skip(&input, "\r\n"))
        Py_RETURN_NONE;
    Py_ssize_t operation_size = input.start - first;
    PyObject *items[NATS_SPANS];
    if (!copy_spans(spans, NATS_SPANS, items)) return NULL;
    PyObject *result = Py_BuildValue("OOOOOn", has_headers ? Py_True : Py_False, items[SUBJECT],
                                     items[REPLY], items[HEADERS], items[BODY], operation_size);
    release_all(items, NATS_SPANS);
    return result;
}

/* MQTT. ---------------------------------------------------------------------------------------- */

enum { TOPIC, PROPERTIES, PAYLOAD, MQTT_SPANS };

static bool read_byte(Span *input, size_t *value) {
    if (!size_of(*input)) return false;
    *value = (unsigned char)*input->start++;
    return true;
}

static bool read_two_bytes(Span *input, size_t *value) {
    size_t low;
    if (!read_byte(input, value) || !read_byte(input, &low)) return false;
    *value = *value << 8 | low;
    return true;
}

/* Reads a variable byte integer of one or two bytes, which has no more bytes than it needs. */
static bool read_short_varint(Span *input, size_t *value) {
    size_t high;
    if (!read_byte(input, value)) return false;
    if (*value < 0x80) return true;
    if (!read_byte(input, &high) || !high || high >= 0x80) return false;
    *value = high << 7 | (*value & 0x7F);
    return true;
}

static bool read_publish(Span *fields, size_t first_byte, bool has_properties, size_t *packet_id,
                         Span *spans) {
    size_t size;
    if (!read_two_bytes(fields, &size) || !read_span(fields, size, &spans[TOPIC])) return false;
    if (first_byte & 6 && (!read_two_bytes(fields, packet_id) || !*packet_id)) return false;
    if (has_properties) {
        const char *start = fields->start;
        if (!read_short_varint(fields, &size) || !read_span(fields, size, &spans[PROPERTIES]))
            return false;
        if (size) spans[PROPERTIES].start = start; /* They keep their length. */
    }
    spans[PAYLOAD] = *fields;
    return true;
}

static PyObject *mqtt_packet(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (count != 2) return PyErr_Format(PyExc_TypeError, "%zd arguments; give 2", count);
    Span input, fields;
    size_t first_byte, size, packet_id = 0;
    if (!PyBool_Check(args[1]) || !take_input(args[0], SIZE_MAX, &input)) Py_RETURN_NONE;
    const char *first = input.start;
    Span spans[MQTT_SPANS] = {{first, first}, {first, first}, {first, first}};
    if (!read_byte(&input, &first_byte) || !read_short_varint(&input, &size) ||
        !read_span(&input, size, &fields))
        Py_RETURN_NONE;
    if (first_byte >= 0x30 && first_byte <= 0x35) {
        if (!read_publish(&fields, first_byte, args[1] == Py_True, &packet_id, spans)) Py_RETURN_NONE;
    } else if (first_byte == 0x40 || first_byte == 0x50 || first_byte == 0x62 || first_byte == 0x70) {
        if (size != 2 || !read_two_bytes(&fields, &packet_id) || !packet_id) Py_RETURN_NONE;
    } else {
        Py_RETURN_NONE;
    }
    Py_ssize_t packet_size = input.start - first;
    PyObject *items[MQTT_SPANS];
    if (!copy_spans(spans, MQTT_SPANS, items)) return NULL;
    PyObject *result = Py_BuildValue("nOnOOn", (Py_ssize_t)first_byte, items[TOPIC],
                                     (Py_ssize_t)packet_id, items[PROPERTIES], items[PAYLOAD],
                                     packet_size);
    release_all(items, MQTT_SPANS);
    return result;
}

/* AMQP. ---------------------------------------------------------------------------------------- */

enum { METHOD_FRAME = 1, HEADER_FRAME, BODY_FRAME, FRAME_END = 0xCE, FRAME_OVERHEAD = 8 };
enum { BASIC_CLASS = 60, PUBLISH_METHOD = BASIC_CLASS << 16 | 40, ACK_METHOD = BASIC_CLASS << 16 | 80 };
enum { ACK_PAYLOAD_BYTES = 13, HEADER_START_BYTES = 12, TAG_AND_FLAG_BYTES = 9 };
enum { PUBLISH_PAYLOAD, CONTENT_PROPERTIES, CONTENT_BODY, AMQP_SPANS };

static bool read_big_endian(Span *input, size_t size, uint64_t *value) {
    Span bytes;
    if (!read_span(input, size, &bytes)) return false;
    for (*value = 0; bytes.start < bytes.end;) *value = *value << 8 | (unsigned char)*bytes.start++;
    return true;
}

static bool read_expected(Span *input, size_t size, uint64_t expected) {
    uint64_t value;
    return read_big_endian(input, size, &value) && value == expected;
}

static bool read_frame(Span *input, uint64_t type, uint64_t channel, size_t size_max, Span *payload) {
    uint64_t size;
    return read_expected(input, 1, type) && read_expected(input, 2, channel) &&
           read_big_endian(input, 4, &size) && size <= size_max &&
           read_span(input, (size_t)size, payload) && read_expected(input, 1, FRAME_END);
}

/* Takes the arguments that the splitting functions share, and finds the first frame's channel. */
static bool take_amqp_input(PyObject *const *args, Py_ssize_t count, Span *input, size_t *limit,
                            uint64_t *channel) {
    if (count != 2) return PyErr_Format(PyExc_TypeError, "%zd arguments; give 2", count) != NULL;
    *limit = PyLong_AsSize_t(args[1]);
    if (PyErr_Occurred() || !take_input(args[0], SIZE_MAX, input)) return false;
    Span start = *input;
    return read_expected(&start, 1, METHOD_FRAME) && read_big_endian(&start, 2, channel);
}

static PyObject *decline(void) { return PyErr_Occurred() ? NULL : Py_NewRef(Py_None); }

static PyObject *amqp_message(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    Span input, spans[AMQP_SPANS], weight;
    size_t size_max;
    uint64_t channel, body_size;
    if (!take_amqp_input(args, count, &input, &size_max, &channel)) return decline();
    const char *first = input.start;
    if (!read_frame(&input, METHOD_FRAME, channel, size_max, &spans[PUBLISH_PAYLOAD])) Py_RETURN_NONE;
    Span method = spans[PUBLISH_PAYLOAD], *header = &spans[CONTENT_PROPERTIES];
    spans[CONTENT_BODY] = (Span){first, first};
    if (!read_expected(&method, 4, PUBLISH_METHOD) ||
        !read_frame(&input, HEADER_FRAME, channel, size_max, header) ||
        !read_expected(header, 2, BASIC_CLASS) || !read_span(header, 2, &weight) ||
        !read_big_endian(header, 8, &body_size) ||
        (body_size && !read_frame(&input, BODY_FRAME, channel, size_max, &spans[CONTENT_BODY])) ||
        size_of(spans[CONTENT_BODY]) != body_size)
        Py_RETURN_NONE;
    Py_ssize_t message_size = input.start - first;
    PyObject *items[AMQP_SPANS];
    if (!copy_spans(spans, AMQP_SPANS, items)) return NULL;
    return Py_BuildValue("nNNNn", (Py_ssize_t)channel, items[PUBLISH_PAYLOAD],
                         items[CONTENT_PROPERTIES], items[CONTENT_BODY], message_size);
}

static PyObject *amqp_acks(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    Span input, ack;
    size_t acks_max, acks = 0;
    uint64_t channel, first_tag = 0, tag;
    if (!take_amqp_input(args, count, &input, &acks_max, &channel)) return decline();
    while (acks < acks_max && read_frame(&input, METHOD_FRAME, channel, ACK_PAYLOAD_BYTES, &ack) &&
           read_expected(&ack, 4, ACK_METHOD) && read_big_endian(&ack, 8, &tag) &&
           read_expected(&ack, 1, 0) && (!acks || (tag > first_tag && tag - first_tag == acks))) {
        if (!acks++) first_tag = tag;
    }
    if (!acks) Py_RETURN_NONE;
    return Py_BuildValue("nKn", (Py_ssize_t)channel, (unsigned long long)first_tag, (Py_ssize_t)acks);
}

static char *put_big_endian(char *output, size_t size, uint64_t value) {
    for (size_t index = size; index--; value >>= 8) output[index] = (char)(value & 0xFF);
    return output + size;
}

static char *put_bytes(char *output, PyObject *bytes) {
    memcpy(output, PyBytes_AS_STRING(bytes), (size_t)PyBytes_GET_SIZE(bytes));
    return output + PyBytes_GET_SIZE(bytes);
}

static char *put_frame_start(char *output, uint64_t type, uint64_t channel, size_t size) {
    return put_big_endian(output, 7, type << 48 | channel << 32 | size);
}

static PyObject *amqp_delivery(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    enum { CHANNEL, METHOD_START, TAG, REDELIVERED, ROUTING, HEADER, CONTENT, FRAME_MAX, ARGUMENTS };
    if (count != ARGUMENTS) return PyErr_Format(PyExc_TypeError, "%zd arguments; give 8", count);
    size_t channel = PyLong_AsSize_t(args[CHANNEL]);
    size_t frame_size_max = PyErr_Occurred() ? 0 : PyLong_AsSize_t(args[FRAME_MAX]);
    uint64_t tag = PyErr_Occurred() ? 0 : PyLong_AsUnsignedLongLong(args[TAG]);
    if (PyErr_Occurred() || !PyBool_Check(args[REDELIVERED]) || !PyBytes_CheckExact(args[METHOD_START]) ||
        !PyBytes_CheckExact(args[ROUTING]) || !PyBytes_CheckExact(args[HEADER]) ||
        !PyBytes_CheckExact(args[CONTENT]))
        return decline();
    size_t body_size = (size_t)PyBytes_GET_SIZE(args[CONTENT]);
    size_t header_size = HEADER_START_BYTES + (size_t)PyBytes_GET_SIZE(args[HEADER]);
    size_t method_size = (size_t)PyBytes_GET_SIZE(args[METHOD_START]) + TAG_AND_FLAG_BYTES +
                         (size_t)PyBytes_GET_SIZE(args[ROUTING]);
    if (channel > UINT16_MAX || !body_size || body_size + FRAME_OVERHEAD > frame_size_max ||
        (method_size | header_size | body_size) > INT32_MAX / 4)
        Py_RETURN_NONE;
    size_t size = method_size + header_size + body_size + 3 * FRAME_OVERHEAD;
    PyObject *frames = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)size);
    if (!frames) return NULL;
    char *output = put_frame_start(PyBytes_AS_STRING(frames), METHOD_FRAME, channel, method_size);
    output = put_big_endian(put_bytes(output, args[METHOD_START]), 8, tag);
    *output++ = args[REDELIVERED] == Py_True;
    output = put_big_endian(put_bytes(output, args[ROUTING]), 1, FRAME_END);
    output = put_frame_start(output, HEADER_FRAME, channel, header_size);
    output = put_big_endian(put_big_endian(output, 4, BASIC_CLASS << 16), 8, body_size);
    output = put_big_endian(put_bytes(output, args[HEADER]), 1, FRAME_END);
    output = put_frame_start(output, BODY_FRAME, channel, body_size);
    put_big_endian(put_bytes(output, args[CONTENT]), 1, FRAME_END);
    return frames;
}

/* Records. ------------------------------------------------------------------------------------- */

enum { KEY_TAG = 0x0A, VALUE_TAG = 0x12, HEADER_TAG = 0x1A };

static PyObject *record_value(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (count != 2) return PyErr_Format(PyExc_TypeError, "%zd arguments; give 2", count);
    size_t rest_size_max = PyLong_AsSize_t(args[1]), tag, size;
    if (PyErr_Occurred()) return NULL;
    if (!PyBytes_CheckExact(args[0])) Py_RETURN_NONE;
    const char *first = PyBytes_AS_STRING(args[0]);
    Span input = {first, first + PyBytes_GET_SIZE(args[0])}, rest, field;
    do { /* For these sizes, Protobuf's varints are the same as MQTT's. */
        rest = (Span){first, input.start};
        if (size_of(rest) > rest_size_max || !read_byte(&input, &tag) ||
            !read_short_varint(&input, &size) || !read_span(&input, size, &field))
            Py_RETURN_NONE;
    } while (tag == KEY_TAG || tag == HEADER_TAG);
    if (tag != VALUE_TAG || size_of(input)) Py_RETURN_NONE;
    return Py_BuildValue("y#y#", first, (Py_ssize_t)size_of(rest), field.start, (Py_ssize_t)size);
}

/* The module. ---------------------------------------------------------------------------------- */

static PyMethodDef FUNCTIONS[] = {
    {"resp_command", resp_command, METH_O, NULL},
    {"nats_publish", nats_publish, METH_O, NULL},
    {"mqtt_packet", (PyCFunction)(void (*)(void))mqtt_packet, METH_FASTCALL, NULL},
    {"amqp_message", (PyCFunction)(void (*)(void))amqp_message, METH_FASTCALL, NULL},
    {"amqp_acks", (PyCFunction)(void (*)(void))amqp_acks, METH_FASTCALL, NULL},
    {"amqp_delivery", (PyCFunction)(void (*)(void))amqp_delivery, METH_FASTCALL, NULL},
    {"record_value", (PyCFunction)(void (*)(void))record_value, METH_FASTCALL, NULL},
    {0},
};

static PyModuleDef MODULE = {PyModuleDef_HEAD_INIT, .m_name = "streamlog.extensions._wire",
                             .m_size = -1, .m_methods = FUNCTIONS};

PyMODINIT_FUNC PyInit__wire(void) {
    PyObject *module = PyModule_Create(&MODULE);
    /* hatch_build.py defines the macro. */
    if (module && PyModule_AddStringMacro(module, SOURCE_CHECKSUM) < 0) Py_CLEAR(module);
    return module;
}
