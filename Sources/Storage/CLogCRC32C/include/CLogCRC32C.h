// CRC32C (the Castagnoli polynomial, as used by iSCSI in RFC 3720).
//
// Checksums are stored in files that other hosts read, so all implementations must produce
// identical results. The functions are thread-safe and never allocate, lock or fail.

#ifndef RAFTLOG_CCRC32C_H
#define RAFTLOG_CCRC32C_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/// The CRC32C implementations, which differ only in speed.
typedef enum raftlog_crc32c_implementation {
    /// Slicing-by-8 table lookups in plain C. Always available.
    raftlog_crc32c_implementation_portable = 0,
    /// x86-64 with SSE4.2 and PCLMULQDQ. Interleaves three streams of crc32 instructions.
    raftlog_crc32c_implementation_sse42 = 1,
    /// x86-64 with AVX2 and VPCLMULQDQ. Runs carry-less folding in parallel with three streams.
    raftlog_crc32c_implementation_vpclmulqdq = 2,
    /// 64-bit Arm with the CRC32 extension. Interleaves three streams if PMULL is available.
    raftlog_crc32c_implementation_arm64 = 3
} raftlog_crc32c_implementation;

/// Updates a running CRC32C using the fastest available implementation.
///
/// - `crc`: The CRC32C of the preceding data, or 0 to start. The function applies the initial and
///   final inversions, so each result is a finished checksum that can also be passed back in.
/// - `bytes`: The input, at any alignment. May be NULL if `count` is 0.
/// - `count`: The input length in bytes. The function never reads beyond it.
uint32_t raftlog_crc32c_extend(uint32_t crc, const void *bytes, size_t count);

/// Returns whether this CPU supports `implementation`. Returns false for an unknown value.
bool raftlog_crc32c_available(raftlog_crc32c_implementation implementation);

/// Returns the implementation that `raftlog_crc32c_extend` uses. It never changes within a process.
raftlog_crc32c_implementation raftlog_crc32c_selected(void);

/// Like `raftlog_crc32c_extend`, but uses the given implementation. For tests and benchmarks.
///
/// Falls back to `portable` if the implementation is unsupported. Check `raftlog_crc32c_available`
/// first to be sure which one runs.
uint32_t raftlog_crc32c_extend_with(raftlog_crc32c_implementation implementation, uint32_t crc,
                                    const void *bytes, size_t count);

#ifdef __cplusplus
}
#endif

#endif
