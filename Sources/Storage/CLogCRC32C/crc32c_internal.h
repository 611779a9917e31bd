// Declarations and arithmetic shared by the CRC32C implementations.
//
// A "state" is the raw CRC shift register. Only the public functions in crc32c.c apply the initial
// and final inversions. A "word" is 8 bytes of input. All tables are constant, so they need no
// initialization or synchronization.
//
// Polynomials over GF(2) are stored reflected, as CRC32C specifies: bit 31 is the coefficient of
// x^0, and bit 0 is the coefficient of x^31. In comments, P is the Castagnoli polynomial and ^
// denotes exponentiation.

#ifndef RAFTLOG_CRC32C_INTERNAL_H
#define RAFTLOG_CRC32C_INTERNAL_H

#include "CLogCRC32C.h"

#include <string.h>

// The symbols must be visible between the files of this target but not to its clients.
#if defined(__GNUC__) && !defined(_WIN32)
#define RAFTLOG_CRC32C_HIDDEN __attribute__((visibility("hidden")))
#else
#define RAFTLOG_CRC32C_HIDDEN
#endif

#if defined(__GNUC__)
#define RAFTLOG_CRC32C_INLINE static inline __attribute__((always_inline))
#else
#define RAFTLOG_CRC32C_INLINE static inline
#endif

// The function table of one implementation.
struct raftlog_crc32c_kernel {
    raftlog_crc32c_implementation implementation;
    // Returns the state after processing `count` bytes.
    uint32_t (*extend)(uint32_t state, const uint8_t *bytes, size_t count);
    // Implements raftlog_crc32c_combine. Unlike `extend`, it takes and returns finished checksums
    // rather than states, because the initial and final inversions cancel out in the calculation.
    uint32_t (*combine)(uint32_t crc_a, uint32_t crc_b, uint64_t count_b);
};

// The kernels. The portable kernel is always available. Each of the three functions returns NULL if
// the CPU or build target does not support its kernel. They detect CPU features on every call, so
// callers should cache the result.
RAFTLOG_CRC32C_HIDDEN extern const struct raftlog_crc32c_kernel raftlog_crc32c_internal_portable;
RAFTLOG_CRC32C_HIDDEN const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_sse42(void);
RAFTLOG_CRC32C_HIDDEN const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_vpclmulqdq(void);
RAFTLOG_CRC32C_HIDDEN const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_arm64(void);

// Powers of x modulo P. Multiplying a CRC by the entry for n bytes advances it over n zero bytes.
//
// Each entry is divided by x^33 to cancel the factor that the multiplication introduces. Storing
// the reflected 63-bit product in 64 bits contributes x, and reducing it with a CRC step
// contributes x^32.
struct raftlog_crc32c_powers {
    // bytes[r] = x^(8 * r - 33), which advances by r bytes.
    uint32_t bytes[8];
    // words[k][d] = x^(64 * d * 64^k - 33), which advances by d * 64^k words. The last row is
    // filled only through d = 15.
    uint32_t words[5][64];
};
RAFTLOG_CRC32C_HIDDEN extern const struct raftlog_crc32c_powers raftlog_crc32c_internal_powers;

// Defines the combine function `name` using `multiply(a, b)`, which must return a * b * x^33 mod P.
// This is a macro so that each multiplication is compiled and inlined for its own instruction set.
//
// The function advances `crc_a` over `count_b` zero bytes and XORs the result with `crc_b`. To get
// the required power of x, it splits the length in words into base-64 digits, looks up a power for
// each digit, and multiplies those powers. The multiplications are arranged so that the CPU can
// overlap them: the longest dependency chain has two for lengths below 32 KiB, and four otherwise.
//
// The powers of x modulo P repeat with a period of 2^31 - 1, so larger lengths are first reduced
// modulo that period.
#define RAFTLOG_CRC32C_DEFINE_COMBINE(name, attributes, multiply)                                 \
    attributes static uint32_t name(uint32_t crc_a, uint32_t crc_b, uint64_t count_b) {           \
        const struct raftlog_crc32c_powers *powers = &raftlog_crc32c_internal_powers;             \
        if (count_b >> 31 != 0) {                                                                 \
            count_b %= 0x7fffffffu;                                                               \
        }                                                                                         \
        uint32_t words = (uint32_t)(count_b >> 3);                                                \
        uint32_t shifted = multiply(crc_a, powers->bytes[count_b & 7]);                           \
        uint32_t power = multiply(powers->words[0][words & 63],                                   \
                                  powers->words[1][words >> 6 & 63]);                             \
        if (words >> 12 != 0) {                                                                   \
            uint32_t high = multiply(powers->words[2][words >> 12 & 63],                          \
                                     powers->words[3][words >> 18 & 63]);                         \
            high = multiply(high, powers->words[4][words >> 24]);                                 \
            power = multiply(power, high);                                                        \
        }                                                                                         \
        return multiply(shifted, power) ^ crc_b;                                                  \
    }

#endif
