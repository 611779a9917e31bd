// Declarations shared by the CRC32C implementations.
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
};

// The kernels. The portable kernel is always available. Each of the three functions returns NULL if
// the CPU or build target does not support its kernel. They detect CPU features on every call, so
// callers should cache the result.
RAFTLOG_CRC32C_HIDDEN extern const struct raftlog_crc32c_kernel raftlog_crc32c_internal_portable;
RAFTLOG_CRC32C_HIDDEN const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_sse42(void);
RAFTLOG_CRC32C_HIDDEN const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_vpclmulqdq(void);
RAFTLOG_CRC32C_HIDDEN const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_arm64(void);

// Powers of x modulo P. Multiplying a CRC by the entry for n words advances it over n zero words.
//
// Each entry is divided by x^33 to cancel the factor that the multiplication introduces. Storing
// the reflected 63-bit product in 64 bits contributes x, and reducing it with a CRC step
// contributes x^32.
struct raftlog_crc32c_powers {
    // words[k][d] = x^(64 * d * 64^k - 33), which advances by d * 64^k words.
    uint32_t words[2][64];
};
RAFTLOG_CRC32C_HIDDEN extern const struct raftlog_crc32c_powers raftlog_crc32c_internal_powers;

#endif
