// The public CRC32C functions. They select an implementation and apply the initial and final bit
// inversions. The selection depends only on the CPU, so concurrent threads reach the same result.

#include "crc32c_internal.h"

#include <stdatomic.h>

// The fastest supported kernel, or NULL before first use. Relaxed ordering is sufficient because
// racing threads all store the same pointer to statically initialized constant data.
static const struct raftlog_crc32c_kernel *_Atomic selected_kernel;

// The kernel for each implementation, or NULL before first use. Unsupported implementations map to
// the portable kernel. Results are cached because, in a virtual machine, CPUID traps to the
// hypervisor and takes microseconds.
static const struct raftlog_crc32c_kernel *_Atomic kernel_cache[4];

static const struct raftlog_crc32c_kernel *
find_kernel(raftlog_crc32c_implementation implementation) {
    const struct raftlog_crc32c_kernel *kernel = NULL;
    switch (implementation) {
    case raftlog_crc32c_implementation_portable:
        break;
    case raftlog_crc32c_implementation_sse42:
        kernel = raftlog_crc32c_internal_sse42();
        break;
    case raftlog_crc32c_implementation_vpclmulqdq:
        kernel = raftlog_crc32c_internal_vpclmulqdq();
        break;
    case raftlog_crc32c_implementation_arm64:
        kernel = raftlog_crc32c_internal_arm64();
        break;
    }
    return kernel != NULL ? kernel : &raftlog_crc32c_internal_portable;
}

static const struct raftlog_crc32c_kernel *kernel_of(raftlog_crc32c_implementation implementation) {
    size_t index = (size_t)implementation;
    if (index >= sizeof kernel_cache / sizeof *kernel_cache) {
        return &raftlog_crc32c_internal_portable;
    }
    const struct raftlog_crc32c_kernel *kernel =
        atomic_load_explicit(&kernel_cache[index], memory_order_relaxed);
    if (kernel == NULL) {
        kernel = find_kernel(implementation);
        atomic_store_explicit(&kernel_cache[index], kernel, memory_order_relaxed);
    }
    return kernel;
}

static const struct raftlog_crc32c_kernel *select_kernel(void) {
    static const raftlog_crc32c_implementation fastest_first[] = {
        raftlog_crc32c_implementation_vpclmulqdq,
        raftlog_crc32c_implementation_sse42,
        raftlog_crc32c_implementation_arm64,
        raftlog_crc32c_implementation_portable,
    };
    size_t i = 0;
    while (!raftlog_crc32c_available(fastest_first[i])) {
        i++;
    }
    const struct raftlog_crc32c_kernel *kernel = kernel_of(fastest_first[i]);
    atomic_store_explicit(&selected_kernel, kernel, memory_order_relaxed);
    return kernel;
}

RAFTLOG_CRC32C_INLINE const struct raftlog_crc32c_kernel *active_kernel(void) {
    const struct raftlog_crc32c_kernel *kernel =
        atomic_load_explicit(&selected_kernel, memory_order_relaxed);
    return kernel != NULL ? kernel : select_kernel();
}

uint32_t raftlog_crc32c_extend(uint32_t crc, const void *bytes, size_t count) {
    return ~active_kernel()->extend(~crc, bytes, count);
}

bool raftlog_crc32c_available(raftlog_crc32c_implementation implementation) {
    return kernel_of(implementation)->implementation == implementation;
}

raftlog_crc32c_implementation raftlog_crc32c_selected(void) {
    return active_kernel()->implementation;
}

uint32_t raftlog_crc32c_extend_with(raftlog_crc32c_implementation implementation, uint32_t crc,
                                    const void *bytes, size_t count) {
    return ~kernel_of(implementation)->extend(~crc, bytes, count);
}
