// CRC32C for little-endian 64-bit Arm, using the CRC32 extension and, if available, PMULL.
//
// Each function enables the extensions it needs with a target attribute, so no compiler flags are
// needed. Do not call such a function before confirming that the CPU has those extensions.

#include "crc32c_internal.h"

#if defined(__aarch64__) && defined(__GNUC__) && !defined(__AARCH64EB__) &&                        \
    (defined(__APPLE__) || defined(__linux__))

#include <arm_acle.h>
#include <arm_neon.h>

#if defined(__linux__)
#include <sys/auxv.h>
#endif

// Clang and GCC use different feature names, and GCC cannot enable PMULL on its own.
#if defined(__clang__)
#define TARGET_CRC __attribute__((target("crc")))
#define TARGET __attribute__((target("crc,aes")))
#else
#define TARGET_CRC __attribute__((target("+crc")))
#define TARGET __attribute__((target("+crc+crypto")))
#endif

TARGET_CRC RAFTLOG_CRC32C_INLINE uint32_t crc_word(uint32_t state, uint64_t word) {
    return __crc32cd(state, word);
}

TARGET RAFTLOG_CRC32C_INLINE uint64_t carryless_product(uint32_t a, uint32_t b) {
    return vgetq_lane_u64(vreinterpretq_u64_p128(vmull_p64((poly64_t)a, (poly64_t)b)), 0);
}

// The input length, in words, from which three streams are used. The value was not benchmarked on
// Arm. It comes from x86-64, which has similar instruction latencies.
#define STREAMS_MIN_WORDS 11
#include "crc32c_streams.h"

TARGET static uint32_t extend_crc_and_pmull(uint32_t state, const uint8_t *bytes, size_t count) {
    if (count < 8) {
        return extend_short(state, bytes, count);
    }
    // Process the first count % 8 bytes, so that only full words remain. This step loads a full
    // word, so at the end of the input it would read out of bounds.
    state = extend_part(state, load_word(bytes), count & 7);
    return extend_words(state, bytes + (count & 7), count >> 3);
}

static const struct raftlog_crc32c_kernel with_pmull = {
    raftlog_crc32c_implementation_arm64,
    extend_crc_and_pmull,
};

#if defined(__APPLE__)

// Every 64-bit Apple processor has both extensions.
const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_arm64(void) {
    return &with_pmull;
}

#else

// Fallback for CPUs with CRC32 but no PMULL, such as the Cortex-A72 in the Raspberry Pi 4.
TARGET_CRC static uint32_t extend_crc(uint32_t state, const uint8_t *bytes, size_t count) {
    for (; count >= 8; count -= 8, bytes += 8) {
        state = crc_word(state, load_word(bytes));
    }
    for (; count > 0; count--, bytes++) {
        state = __crc32cb(state, *bytes);
    }
    return state;
}

static const struct raftlog_crc32c_kernel without_pmull = {
    raftlog_crc32c_implementation_arm64,
    extend_crc,
};

const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_arm64(void) {
    const unsigned long pmull = 1ul << 4, crc32 = 1ul << 7;
    unsigned long features = getauxval(AT_HWCAP);
    if ((features & crc32) == 0) {
        return NULL;
    }
    return (features & pmull) != 0 ? &with_pmull : &without_pmull;
}

#endif

#else

const struct raftlog_crc32c_kernel *raftlog_crc32c_internal_arm64(void) {
    return NULL;
}

#endif
