/* SHA-256 (FIPS 180-4), with which an erasure names its keys. */
#pragma once
#include <stddef.h>
#include <stdint.h>
#include <string.h>

enum { SHA_DIGEST_BYTES = 32, SHA_BLOCK_BYTES = 64, SHA_LENGTH_AT = 56 };

/* The fractions of the square roots of the first 8 primes, and of the cube roots of the first 64. */
static const uint32_t SHA_INITIAL[8] = {
    0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A, 0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19,
};
static const uint32_t SHA_ADDED[64] = {
    0x428A2F98, 0x71374491, 0xB5C0FBCF, 0xE9B5DBA5, 0x3956C25B, 0x59F111F1, 0x923F82A4, 0xAB1C5ED5,
    0xD807AA98, 0x12835B01, 0x243185BE, 0x550C7DC3, 0x72BE5D74, 0x80DEB1FE, 0x9BDC06A7, 0xC19BF174,
    0xE49B69C1, 0xEFBE4786, 0x0FC19DC6, 0x240CA1CC, 0x2DE92C6F, 0x4A7484AA, 0x5CB0A9DC, 0x76F988DA,
    0x983E5152, 0xA831C66D, 0xB00327C8, 0xBF597FC7, 0xC6E00BF3, 0xD5A79147, 0x06CA6351, 0x14292967,
    0x27B70A85, 0x2E1B2138, 0x4D2C6DFC, 0x53380D13, 0x650A7354, 0x766A0ABB, 0x81C2C92E, 0x92722C85,
    0xA2BFE8A1, 0xA81A664B, 0xC24B8B70, 0xC76C51A3, 0xD192E819, 0xD6990624, 0xF40E3585, 0x106AA070,
    0x19A4C116, 0x1E376C08, 0x2748774C, 0x34B0BCB5, 0x391C0CB3, 0x4ED8AA4A, 0x5B9CCA4F, 0x682E6FF3,
    0x748F82EE, 0x78A5636F, 0x84C87814, 0x8CC70208, 0x90BEFFFA, 0xA4506CEB, 0xBEF9A3F7, 0xC67178F2,
};

typedef struct {
    uint32_t state[8];
    uint8_t block[SHA_BLOCK_BYTES];
    uint64_t size; /* Of all input so far. The block holds what has not been compressed yet. */
} Sha256;

static inline uint32_t sha_rotate(uint32_t word, int bits) {
    return word >> bits | word << (32 - bits);
}

static void sha_compress(Sha256 *sha) {
    uint32_t w[64], *state = sha->state;
    for (int t = 0; t < 16; t++) {
        const uint8_t *word = sha->block + 4 * t;
        w[t] = (uint32_t)word[0] << 24 | word[1] << 16 | word[2] << 8 | word[3];
    }
    for (int t = 16; t < 64; t++) {
        uint32_t x = w[t - 15], y = w[t - 2];
        w[t] = (sha_rotate(y, 17) ^ sha_rotate(y, 19) ^ y >> 10) + w[t - 7] +
               (sha_rotate(x, 7) ^ sha_rotate(x, 18) ^ x >> 3) + w[t - 16];
    }
    uint32_t a = state[0], b = state[1], c = state[2], d = state[3];
    uint32_t e = state[4], f = state[5], g = state[6], h = state[7];
    for (int t = 0; t < 64; t++) {
        uint32_t t1 = h + (sha_rotate(e, 6) ^ sha_rotate(e, 11) ^ sha_rotate(e, 25)) +
                      ((e & f) ^ (~e & g)) + SHA_ADDED[t] + w[t];
        uint32_t t2 = (sha_rotate(a, 2) ^ sha_rotate(a, 13) ^ sha_rotate(a, 22)) +
                      ((a & b) ^ (a & c) ^ (b & c));
        h = g, g = f, f = e, e = d + t1, d = c, c = b, b = a, a = t1 + t2;
    }
    state[0] += a, state[1] += b, state[2] += c, state[3] += d;
    state[4] += e, state[5] += f, state[6] += g, state[7] += h;
}

static void sha_begin(Sha256 *sha) {
    memcpy(sha->state, SHA_INITIAL, sizeof SHA_INITIAL);
    sha->size = 0;
}

static void sha_add(Sha256 *sha, const uint8_t *data, size_t size) {
    while (size > 0) {
        size_t used = sha->size % SHA_BLOCK_BYTES, room = SHA_BLOCK_BYTES - used;
        size_t taken = size < room ? size : room;
        memcpy(sha->block + used, data, taken);
        data += taken, size -= taken, sha->size += taken;
        if (taken == room) sha_compress(sha);
    }
}

static void sha_finish(Sha256 *sha, uint8_t digest[SHA_DIGEST_BYTES]) {
    static const uint8_t PADDING[SHA_BLOCK_BYTES] = {0x80};
    uint8_t length[8];
    for (int at = 0; at < 8; at++) length[at] = (uint8_t)(sha->size * 8 >> (56 - 8 * at));
    sha_add(sha, PADDING, 1 + (SHA_LENGTH_AT - 1 - sha->size) % SHA_BLOCK_BYTES);
    sha_add(sha, length, sizeof length);
    for (int at = 0; at < SHA_DIGEST_BYTES; at++)
        digest[at] = (uint8_t)(sha->state[at / 4] >> (24 - 8 * (at % 4)));
}
