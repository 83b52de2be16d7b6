/* The compiled code for the cleaner: it maps keys, judges records, and merges the survivors.
 *
 * `sieve.py` and `rewriter.py` of `storage/history` are the reference. Each function here handles a
 * run of frames without the interpreter's lock. If anything in the run is unusual or wrong, it
 * returns None, and the caller does the same work in Python. `compiled_sieve.py` documents the
 * functions.
 *
 * Invariant: a function that declines has changed nothing.
 * Invariant: all input is in `bytes` objects and tuples, which cannot change.
 */
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include "key_table.h"
#include "run.h"
#include "sha256.h"

typedef unsigned long long Number; /* The type of Python's format "K". */

/* How many records ahead the table's slots are prefetched. */
enum { PREFETCHED = 16 };

static PyObject *none_if_declined(PyObject *result) {
    return result || PyErr_Occurred() ? result : Py_NewRef(Py_None);
}

static PyObject *uncompressed_bytes(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *frames;
    Number bytes_max;
    size_t count;
    uint64_t size;
    if (!PyArg_ParseTuple(args, "SK", &frames, &bytes_max)) return NULL;
    if (!measure_run(span_of(frames), bytes_max, &count, &size)) Py_RETURN_NONE;
    return PyLong_FromUnsignedLongLong(size);
}

/* The table of keys. --------------------------------------------------------------------------- */

typedef struct {
    PyObject_HEAD Table table;
} KeyTable;

static PyObject *key_table_new(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(keywords)) {
    Py_ssize_t slot_count, secret_size;
    const char *secret;
    if (!PyArg_ParseTuple(args, "ny#", &slot_count, &secret, &secret_size)) return NULL;
    if (slot_count < 1 || (uint64_t)slot_count > UINT32_MAX || secret_size != SIP_SECRET_BYTES)
        return PyErr_Format(PyExc_ValueError, "give 1 to 2^32 - 1 slots, and a secret of 16 bytes");
    KeyTable *self = (KeyTable *)type->tp_alloc(type, 0);
    if (!self) return NULL;
    self->table.slots = PyMem_RawCalloc((size_t)slot_count, sizeof(Slot));
    self->table.slot_count = (size_t)slot_count;
    memcpy(self->table.secret, secret, SIP_SECRET_BYTES);
    if (!self->table.slots) {
        Py_DECREF(self);
        return PyErr_NoMemory();
    }
    table_prefer_huge_pages(&self->table);
    return (PyObject *)self;
}

static inline Table *table_of(PyObject *self) { return &((KeyTable *)self)->table; }

static void key_table_free(PyObject *self) {
    PyMem_RawFree(table_of(self)->slots);
    Py_TYPE(self)->tp_free(self);
}

static Py_ssize_t key_table_length(PyObject *self) { return (Py_ssize_t)table_of(self)->key_count; }

static SipDigest digest_of(const Table *table, PyObject *key) {
    return siphash(table->secret, span_of(key).data, span_of(key).size);
}

static PyObject *no_room(void) { return PyErr_Format(PyExc_OverflowError, "the key table is full"); }

static PyObject *key_table_put(PyObject *self, PyObject *args) {
    PyObject *key;
    Number offset;
    if (!PyArg_ParseTuple(args, "SK", &key, &offset)) return NULL;
    Table *table = table_of(self);
    return table_put(table, digest_of(table, key), offset) ? Py_NewRef(Py_None) : no_room();
}

static PyObject *key_table_end_of(PyObject *self, PyObject *args) {
    PyObject *key;
    if (!PyArg_ParseTuple(args, "S", &key)) return NULL;
    Table *table = table_of(self);
    return PyLong_FromUnsignedLongLong(table_find(table, digest_of(table, key))->end);
}

static PyObject *key_table_digest(PyObject *self, PyObject *args) {
    PyObject *key;
    if (!PyArg_ParseTuple(args, "S", &key)) return NULL;
    SipDigest digest = digest_of(table_of(self), key);
    return PyBytes_FromStringAndSize((const char *)&digest, sizeof digest);
}

static PyObject *key_table_touch(PyObject *self, PyObject *args) {
    Number begin, size;
    if (!PyArg_ParseTuple(args, "KK", &begin, &size)) return NULL;
    Table *table = table_of(self);
    if (table->key_count) Py_RETURN_NONE;
    PyThreadState *thread = PyEval_SaveThread();
    table_touch(table, begin, size);
    PyEval_RestoreThread(thread);
    Py_RETURN_NONE;
}

static PyTypeObject KEY_TABLE = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "streamlog.extensions._sieve.KeyTable",
    .tp_basicsize = sizeof(KeyTable),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = key_table_new,
    .tp_dealloc = key_table_free,
    .tp_as_sequence = &(PySequenceMethods){.sq_length = key_table_length},
    .tp_methods = (PyMethodDef[]){{"put", key_table_put, METH_VARARGS, NULL},
                                  {"end_of", key_table_end_of, METH_VARARGS, NULL},
                                  {"touch", key_table_touch, METH_VARARGS, NULL},
                                  {"digest", key_table_digest, METH_VARARGS, NULL},
                                  {0}},
};

static void digest_keys(Run *run, const Table *table) {
    for (Item *item = run->items; item < run->items + run->item_count; item++) {
        Span key = item->record.key;
        item->digest = key.data ? siphash(table->secret, key.data, key.size) : (SipDigest){0};
    }
}

static inline void prefetch_after(const Item *item, const Run *run, const Table *table) {
    if (run->items + run->item_count - item > PREFETCHED)
        table_prefetch(table, item[PREFETCHED].digest);
}

/* Mapping keys, as KeyMap.add does. ------------------------------------------------------------ */

/* Returns the number of batches that were added, or -1 if `capacity` is too large for the table. */
static Py_ssize_t put_keys(Run *run, Table *table, uint64_t capacity, uint64_t start, uint64_t end) {
    digest_keys(run, table);
    Batch *batch = run->batches;
    for (; batch < run->batches + run->batch_count; batch++) {
        if (table->key_count + field(&batch->frame, RECORD_COUNT) > capacity) break;
        for (Item *item = batch->items; item < batch->items + batch->count; item++) {
            prefetch_after(item, run, table);
            if (start <= item->offset && item->offset < end && item->record.key.data &&
                !table_put(table, item->digest, item->offset))
                return -1;
        }
    }
    return batch - run->batches;
}

static PyObject *map_keys(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *frames, *decompress, *keys, *result = NULL;
    Number bytes_max, capacity, start, end;
    if (!PyArg_ParseTuple(args, "SOKO!KKK", &frames, &decompress, &bytes_max, &KEY_TABLE, &keys,
                          &capacity, &start, &end))
        return NULL;
    Run run;
    if (open_run(&run, frames, decompress, bytes_max)) {
        PyThreadState *thread = PyEval_SaveThread();
        Py_ssize_t added = 0;
        if (read_records(&run)) added = put_keys(&run, table_of(keys), capacity, start, end);
        PyEval_RestoreThread(thread);
        if (added != 0)
            result = added < 0 ? no_room() : PyLong_FromUnsignedLongLong(run.batches[added - 1].end);
    }
    close_run(&run);
    return none_if_declined(result);
}

/* Judging records, as Rules.keeps does. -------------------------------------------------------- */

typedef struct {
    Number below;
    const char *salt, *digests; /* The digests are sorted. */
    Py_ssize_t salt_size, digests_size;
} Erasure;

typedef struct {
    Number start, tombstones_below;
    const Table *table; /* It may be NULL. */
    Erasure *erasures;  /* The caller of `take_rules` frees them in any case. */
    Py_ssize_t erasure_count;
} Rules;

static bool take_rules(PyObject *given, Rules *rules) {
    PyObject *keys, *erasures;
    if (!PyArg_ParseTuple(given, "KOKO!", &rules->start, &keys, &rules->tombstones_below,
                          &PyTuple_Type, &erasures) ||
        (keys != Py_None && !Py_IS_TYPE(keys, &KEY_TABLE)))
        return false;
    rules->table = keys == Py_None ? NULL : table_of(keys);
    rules->erasure_count = PyTuple_GET_SIZE(erasures);
    if (!(rules->erasures = new_array((size_t)rules->erasure_count, sizeof(Erasure)))) return false;
    for (Py_ssize_t index = 0; index < rules->erasure_count; index++) {
        Erasure *each = &rules->erasures[index];
        if (!PyArg_ParseTuple(PyTuple_GET_ITEM(erasures, index), "Ky#y#", &each->below, &each->salt,
                              &each->salt_size, &each->digests, &each->digests_size))
            return false;
    }
    return true;
}

static int compare_digests(const void *left, const void *right) {
    return memcmp(left, right, SHA_DIGEST_BYTES);
}

static bool covers(const Erasure *erasure, Span key) {
    Sha256 sha;
    uint8_t digest[SHA_DIGEST_BYTES];
    sha_begin(&sha);
    sha_add(&sha, (const uint8_t *)erasure->salt, (size_t)erasure->salt_size);
    sha_add(&sha, key.data, key.size);
    sha_finish(&sha, digest);
    size_t count = (size_t)erasure->digests_size / SHA_DIGEST_BYTES;
    return bsearch(digest, erasure->digests, count, SHA_DIGEST_BYTES, compare_digests) != NULL;
}

static inline bool keeps(const Rules *rules, const Item *item) {
    if (item->offset < rules->start) return false;
    if (!item->record.key.data) return true;
    if (item->offset < rules->tombstones_below && !item->record.value.data) return false;
    if (rules->table && table_find(rules->table, item->digest)->end > item->offset + 1) return false;
    for (const Erasure *each = rules->erasures; each < rules->erasures + rules->erasure_count; each++)
        if (item->offset < each->below && covers(each, item->record.key)) return false;
    return true;
}

/* Sets `is_kept` of every item, and returns the number of records that do not survive. */
static size_t judge(Run *run, const Rules *rules) {
    size_t removed = 0;
    if (rules->table) digest_keys(run, rules->table);
    for (Item *item = run->items; item < run->items + run->item_count; item++) {
        if (rules->table) prefetch_after(item, run, rules->table);
        item->is_kept = keeps(rules, item);
        removed += !item->is_kept;
    }
    return removed;
}

/* Opens, reads and judges a run. Returns false to decline. `close_run` must follow in any case. */
static bool open_judged_run(Run *run, PyObject *frames, PyObject *decompress, Number bytes_max,
                            PyObject *given_rules, size_t *removed) {
    Rules rules = {0};
    *run = (Run){0};
    bool is_read = take_rules(given_rules, &rules) && open_run(run, frames, decompress, bytes_max);
    if (is_read) {
        PyThreadState *thread = PyEval_SaveThread();
        if ((is_read = read_records(run))) *removed = judge(run, &rules);
        PyEval_RestoreThread(thread);
    }
    PyMem_RawFree(rules.erasures);
    return is_read;
}

static PyObject *count_removed(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *frames, *decompress, *rules, *result = NULL;
    Number bytes_max;
    if (!PyArg_ParseTuple(args, "SOKO!", &frames, &decompress, &bytes_max, &PyTuple_Type, &rules))
        return NULL;
    Run run;
    size_t removed;
    if (open_judged_run(&run, frames, decompress, bytes_max, rules, &removed))
        result = Py_BuildValue("KK", (Number)removed, (Number)run.batches[run.batch_count - 1].end);
    close_run(&run);
    return none_if_declined(result);
}

/* Merging the survivors, as Rewriter.feed does. ------------------------------------------------ */

/* A batch that is copied whole, or consecutive survivors that go into the same merged batch. */
typedef struct {
    const Batch *first;
    uint64_t offset, term_before;
    bool closes, was_compressed;
    size_t begin, end, count; /* `begin` and `end` are in the output. A copy has no count. */
    uint64_t flags;
    int64_t max_timestamp_ms;
} Piece;

typedef struct {
    Number merged_bytes, span_max;
    /* The Rewriter's state. A merged batch is being built if `count` is not 0. */
    Number base, term, count, size, schema_id;
    long long first_timestamp_ms;
    int has_append_time;
    const Batch *like; /* It is NULL if the merged batch began in an earlier run. */
    /* The results. */
    Output output;
    Piece *pieces;
    size_t piece_count;
    const Item *first_tombstone;
} Merger;

static Piece *add_piece(Merger *merger, const Batch *batch, uint64_t offset, bool closes) {
    Piece *piece = &merger->pieces[merger->piece_count++];
    size_t at = merger->output.size;
    *piece = (Piece){batch, offset, merger->term, closes, .begin = at, .end = at,
                     .max_timestamp_ms = INT64_MIN};
    if (closes) merger->base = offset, merger->count = 0;
    return piece;
}

static inline bool takes(const Merger *merger, const Batch *batch, const Item *item) {
    if (item->offset - merger->base >= merger->span_max) return false;
    if (merger->count == 0) return true;
    bool has_append_time = merger->has_append_time || field(&batch->frame, FLAGS) & APPEND_TIME;
    return (batch == merger->like ||
            (!has_append_time && field(&batch->frame, SCHEMA_ID) == merger->schema_id)) &&
           merger->count < RECORDS_MAX &&
           merger->size + native_size(&item->record, 0, 0) <= merger->merged_bytes;
}

static inline void merge(Merger *merger, const Batch *batch, const Item *item) {
    const Frame *frame = &batch->frame;
    uint64_t flags = field(frame, FLAGS);
    bool closes = !takes(merger, batch, item);
    Piece *piece = closes || merger->count == 0 || merger->piece_count == 0
                       ? add_piece(merger, batch, item->offset, closes)
                       : &merger->pieces[merger->piece_count - 1];
    if (merger->count == 0) {
        merger->like = batch;
        merger->size = 0;
        merger->schema_id = field(frame, SCHEMA_ID);
        merger->first_timestamp_ms = (int64_t)field(frame, FIRST_TIMESTAMP_MS);
        merger->has_append_time = (flags & APPEND_TIME) != 0;
    }
    write_record(&merger->output, &item->record, item->offset - merger->base,
                 item->timestamp_ms - merger->first_timestamp_ms);
    merger->size += merger->output.size - piece->end;
    merger->count++;
    merger->term = field(frame, TERM);
    piece->end = merger->output.size;
    piece->count++;
    piece->flags |= flags;
    piece->was_compressed |= is_compressed(frame);
    int64_t latest_ms =
        flags & APPEND_TIME ? (int64_t)field(frame, MAX_TIMESTAMP_MS) : item->timestamp_ms;
    piece->max_timestamp_ms = Py_MAX(piece->max_timestamp_ms, latest_ms);
}

static void merge_batch(Merger *merger, const Batch *batch) {
    const Item *end = batch->items + batch->count;
    uint64_t kept = 0, count = field(&batch->frame, RECORD_COUNT);
    for (const Item *item = batch->items; item < end; item++) {
        kept += item->is_kept;
        if (!merger->first_tombstone && item->is_kept && item->record.key.data &&
            !item->record.value.data)
            merger->first_tombstone = item;
    }
    bool is_large = 2 * field(&batch->frame, UNCOMPRESSED_BYTES) >= merger->merged_bytes ||
                    2 * count >= RECORDS_MAX;
    if (kept == count && batch->base >= merger->base && is_large) {
        add_piece(merger, batch, batch->base, true);
        merger->base = batch->end;
    } else {
        for (const Item *item = batch->items; item < end; item++)
            if (item->is_kept) merge(merger, batch, item);
    }
    merger->term = field(&batch->frame, TERM);
}

/* Allocates the most that the results can need, and computes them. */
static bool merge_run(Merger *merger, const Run *run, size_t removed) {
    size_t kept = run->item_count - removed, size = kept * RECORD_OVERHEAD_BYTES_MAX;
    for (size_t index = 0; index < run->item_count; index++)
        if (run->items[index].is_kept) size += native_size(&run->items[index].record, 0, 0);
    if (!(merger->output.data = new_array(size, 1)) ||
        !(merger->pieces = new_array(kept + run->batch_count, sizeof(Piece))))
        return false;
    PyThreadState *thread = PyEval_SaveThread();
    for (size_t index = 0; index < run->batch_count; index++)
        merge_batch(merger, &run->batches[index]);
    PyEval_RestoreThread(thread);
    return true;
}

static PyObject *new_pieces(const Merger *merger) {
    PyObject *pieces = PyList_New((Py_ssize_t)merger->piece_count);
    for (size_t index = 0; pieces && index < merger->piece_count; index++) {
        const Piece *each = &merger->pieces[index];
        PyObject *piece = Py_BuildValue(
            "nKOK(y#nKOL)", (Py_ssize_t)each->first->position, (Number)each->offset,
            each->closes ? Py_True : Py_False, (Number)each->term_before,
            merger->output.data + each->begin, (Py_ssize_t)(each->end - each->begin),
            (Py_ssize_t)each->count, (Number)each->flags, each->was_compressed ? Py_True : Py_False,
            (long long)each->max_timestamp_ms);
        if (piece)
            PyList_SET_ITEM(pieces, (Py_ssize_t)index, piece);
        else
            Py_CLEAR(pieces);
    }
    return pieces;
}

static PyObject *rewrite(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *frames, *decompress, *rules, *result = NULL;
    Number bytes_max;
    Merger merger = {0};
    if (!PyArg_ParseTuple(args, "SOKO!(KKKK)(KKKLp)", &frames, &decompress, &bytes_max,
                          &PyTuple_Type, &rules, &merger.merged_bytes, &merger.span_max,
                          &merger.base, &merger.term, &merger.count, &merger.size,
                          &merger.schema_id, &merger.first_timestamp_ms, &merger.has_append_time))
        return NULL;
    if (!is_timestamp(merger.first_timestamp_ms)) Py_RETURN_NONE;
    Run run;
    size_t removed;
    if (open_judged_run(&run, frames, decompress, bytes_max, rules, &removed) &&
        merge_run(&merger, &run, removed)) {
        const Item *tombstone = merger.first_tombstone;
        result = Py_BuildValue(
            "NKNKK", new_pieces(&merger), (Number)removed,
            tombstone ? PyLong_FromUnsignedLongLong(tombstone->offset) : Py_NewRef(Py_None),
            (Number)run.batches[run.batch_count - 1].end, merger.term);
    }
    PyMem_RawFree(merger.output.data);
    PyMem_RawFree(merger.pieces);
    close_run(&run);
    return none_if_declined(result);
}

/* The module. ---------------------------------------------------------------------------------- */

static PyMethodDef FUNCTIONS[] = {
    {"uncompressed_bytes", uncompressed_bytes, METH_VARARGS, NULL},
    {"map_keys", map_keys, METH_VARARGS, NULL},
    {"count_removed", count_removed, METH_VARARGS, NULL},
    {"rewrite", rewrite, METH_VARARGS, NULL},
    {0},
};

static PyModuleDef MODULE = {PyModuleDef_HEAD_INIT, .m_name = "streamlog.extensions._sieve",
                             .m_size = -1, .m_methods = FUNCTIONS};

PyMODINIT_FUNC PyInit__sieve(void) {
    PyObject *module = PyModule_Create(&MODULE);
    /* hatch_build.py defines SOURCE_CHECKSUM. */
    if (module && (PyModule_AddType(module, &KEY_TABLE) < 0 ||
                   PyModule_AddIntConstant(module, "SLOT_BYTES", sizeof(Slot)) < 0 ||
                   PyModule_AddStringMacro(module, SOURCE_CHECKSUM) < 0))
        Py_CLEAR(module);
    return module;
}
