/* CRC32C (RFC 3720) with the processor's instruction, on x86-64 and little-endian AArch64.
 *
 * A checksum is a polynomial over GF(2) modulo the generator, with the coefficient of x^0 in the
 * highest bit. It is linear: crc(a + b) = crc_shift(crc(a), size of b) ^ crc(b). That lets three
 * parts of a buffer be summed at the same time, and a known checksum be reused for another prefix.
 *
 * Call `crc_init` first, and nothing else if it returns false.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#if defined(__x86_64__)
#include <nmmintrin.h>
#define CRC_TARGET __attribute__((target("sse4.2")))
#define CRC_AVAILABLE __builtin_cpu_supports("sse4.2")
#define CRC_BYTE _mm_crc32_u8
#define CRC_WORD _mm_crc32_u64
#elif defined(__AARCH64EL__) && defined(__ARM_FEATURE_CRC32)
#include <arm_acle.h>
#define CRC_TARGET
#define CRC_AVAILABLE true
#define CRC_BYTE __crc32cb
#define CRC_WORD __crc32cd
#elif defined(__AARCH64EL__) && defined(__linux__) && !defined(__clang__)
#include <arm_acle.h>
#include <sys/auxv.h>
#define CRC_TARGET __attribute__((target("+crc")))
#define CRC_AVAILABLE (getauxval(AT_HWCAP) & HWCAP_CRC32)
#define CRC_BYTE __crc32cb
#define CRC_WORD __crc32cd
#else
#define CRC_TARGET
#define CRC_AVAILABLE false
#define CRC_BYTE(crc, byte) ((void)(byte), (crc))
#define CRC_WORD(crc, word) ((void)(word), (crc))
#endif

static const uint32_t CRC_GENERATOR = 0x82F63B78;

/* Below this size, summing the bytes is faster than shifting a checksum over them. */
enum { CRC_SHIFT_FROM_BYTES = 8192 };

/* Item k is x^(8 * 2^k), which shifts a checksum by 2^k bytes. */
static uint32_t crc_powers[64];

static uint32_t crc_multiply(uint32_t left, uint32_t right) {
    uint32_t product = 0;
    for (; left; left <<= 1) {
        product ^= right & -(left >> 31);
        right = right >> 1 ^ (CRC_GENERATOR & -(right & 1));
    }
    return product;
}

static bool crc_init(void) {
    crc_powers[0] = UINT32_C(1) << (31 - 8);
    for (int k = 1; k < 64; k++) crc_powers[k] = crc_multiply(crc_powers[k - 1], crc_powers[k - 1]);
    return CRC_AVAILABLE;
}

static uint32_t crc_shift(uint32_t crc, size_t size) {
    for (int k = 0; size; k++, size >>= 1)
        if (size & 1) crc = crc_multiply(crc_powers[k], crc);
    return crc;
}

static inline uint64_t crc_load(const uint8_t *data) {
    uint64_t word;
    memcpy(&word, data, sizeof word);
    return word;
}

/* Returns the checksum of the bytes that `crc` covers, followed by these. */
CRC_TARGET static uint32_t crc_extend(uint32_t crc, const uint8_t *data, size_t size) {
    uint64_t sum = ~crc;
    /* The instruction has a latency of three cycles, so three sums take as long as one. */
    for (size_t part = 1 << 16; part >= 1 << 10; part >>= 2) {
        for (; size >= 3 * part; data += 3 * part, size -= 3 * part) {
            uint64_t second = 0, third = 0;
            for (size_t at = 0; at < part; at += 8) {
                sum = CRC_WORD(sum, crc_load(data + at));
                second = CRC_WORD(second, crc_load(data + part + at));
                third = CRC_WORD(third, crc_load(data + 2 * part + at));
            }
            sum = crc_shift(crc_shift((uint32_t)sum, part) ^ (uint32_t)second, part) ^ third;
        }
    }
    for (; size >= 8; data += 8, size -= 8) sum = CRC_WORD(sum, crc_load(data));
    for (; size > 0; data++, size--) sum = CRC_BYTE((uint32_t)sum, *data);
    return ~(uint32_t)sum;
}
