/* A hash table of fixed size, from the digests of keys to offsets. It uses linear probing.
 *
 * Keys are not stored. Two keys with the same 128-bit digest would count as one, and the secret
 * keeps producers from choosing such keys. The secret also keeps them from causing long probes.
 *
 * Invariant: at least one slot is empty, so every probe ends.
 */
#pragma once
#include <stdbool.h>
#include <sys/mman.h>

#include "siphash.h"

typedef struct {
    SipDigest digest;
    uint64_t end; /* The offset after the key's latest record, or 0 if the slot is empty. */
} Slot;

typedef struct {
    Slot *slots; /* There are 1 to UINT32_MAX, and all are empty at first. */
    size_t slot_count, key_count;
    uint8_t secret[SIP_SECRET_BYTES];
} Table;

enum { HUGE_PAGE_BYTES = 2 << 20, SMALL_PAGE_BYTES = 4096 };

/* Keys are spread over all pages. With small pages, faults would take most of the time. */
static void table_prefer_huge_pages(const Table *table) {
#ifdef MADV_HUGEPAGE
    const uintptr_t mask = HUGE_PAGE_BYTES - 1;
    uintptr_t begin = ((uintptr_t)table->slots + mask) & ~mask;
    uintptr_t end = (uintptr_t)(table->slots + table->slot_count) & ~mask;
    if (begin < end) madvise((void *)begin, end - begin, MADV_HUGEPAGE); /* It is only a hint. */
#else
    (void)table;
#endif
}

/* Makes the system provide the memory of a range of the table, which must still be empty. */
static inline void table_touch(const Table *table, size_t begin, size_t size) {
    volatile char *bytes = (char *)table->slots;
    size_t end = table->slot_count * sizeof(Slot);
    for (size_t at = begin; at < end && at - begin < size; at += SMALL_PAGE_BYTES)
        bytes[at] = 0;
}

static inline size_t table_home(const Table *table, SipDigest digest) {
    return (size_t)((digest.first >> 32) * table->slot_count >> 32);
}

/* A large table is not in the processor's cache. This lets the waits for several slots overlap. */
static inline void table_prefetch(const Table *table, SipDigest digest) {
    const Slot *home = &table->slots[table_home(table, digest)];
    __builtin_prefetch(home);
    __builtin_prefetch((const void *)((uintptr_t)home + 64));
}

/* Returns the digest's slot, or the empty slot that it would take. */
static inline Slot *table_find(const Table *table, SipDigest digest) {
    for (size_t at = table_home(table, digest);; at = at + 1 < table->slot_count ? at + 1 : 0) {
        Slot *slot = &table->slots[at];
        if (!slot->end || memcmp(&slot->digest, &digest, sizeof digest) == 0) return slot;
    }
}

/* Returns false if the key is new and there is no room for it. */
static inline bool table_put(Table *table, SipDigest digest, uint64_t offset) {
    Slot *slot = table_find(table, digest);
    if (!slot->end && table->key_count + 1 == table->slot_count) return false;
    table->key_count += !slot->end;
    *slot = (Slot){digest, offset + 1};
    return true;
}
