/* SipHash-2-4 with a result of 128 bits. Without the secret, nobody can find inputs that collide.
 *
 * Source: Aumasson and Bernstein, "SipHash: a fast short-input PRF". The long result changes three
 * constants, which are marked, and repeats the last rounds for its second half.
 */
#pragma once
#include <stddef.h>
#include <stdint.h>
#include <string.h>

enum { SIP_SECRET_BYTES = 16 };

typedef struct {
    uint64_t first, second;
} SipDigest;

static inline uint64_t sip_rotate(uint64_t word, int bits) {
    return word << bits | word >> (64 - bits);
}

/* Reads up to eight bytes as a little-endian number. */
static inline uint64_t sip_word(const uint8_t *data, size_t size) {
    uint64_t word = 0;
    for (size_t at = 0; at < size; at++) word |= (uint64_t)data[at] << 8 * at;
    return word;
}

static inline void sip_rounds(uint64_t v[4], int count) {
    while (count-- > 0) {
        v[0] += v[1], v[1] = sip_rotate(v[1], 13) ^ v[0], v[0] = sip_rotate(v[0], 32);
        v[2] += v[3], v[3] = sip_rotate(v[3], 16) ^ v[2];
        v[0] += v[3], v[3] = sip_rotate(v[3], 21) ^ v[0];
        v[2] += v[1], v[1] = sip_rotate(v[1], 17) ^ v[2], v[2] = sip_rotate(v[2], 32);
    }
}

static inline void sip_absorb(uint64_t v[4], uint64_t word) {
    v[3] ^= word;
    sip_rounds(v, 2);
    v[0] ^= word;
}

static inline uint64_t sip_squeeze(uint64_t v[4]) {
    sip_rounds(v, 4);
    return v[0] ^ v[1] ^ v[2] ^ v[3];
}

static inline SipDigest siphash(const uint8_t *secret, const uint8_t *data, size_t size) {
    uint64_t k0 = sip_word(secret, 8), k1 = sip_word(secret + 8, 8);
    uint64_t v[4] = {k0 ^ 0x736F6D6570736575, k1 ^ 0x646F72616E646F6D, k0 ^ 0x6C7967656E657261,
                     k1 ^ 0x7465646279746573};
    v[1] ^= 0xEE; /* For the long result. */
    size_t at = 0;
    for (; size - at >= 8; at += 8) sip_absorb(v, sip_word(data + at, 8));
    sip_absorb(v, sip_word(data + at, size - at) | (uint64_t)size << 56);
    v[2] ^= 0xEE; /* For the long result. */
    uint64_t first = sip_squeeze(v);
    v[1] ^= 0xDD; /* For the long result. */
    return (SipDigest){first, sip_squeeze(v)};
}
