// Raw I/O probes that `logbench` compares the log with. They use system calls directly, so that the
// results reflect the device rather than the probe.
//
// Unless noted otherwise, functions return 0 on success, or -1 with errno set.
#ifndef RAFTLOG_CPROBE_H
#define RAFTLOG_CPROBE_H

#include <stddef.h>
#include <stdint.h>

/// The measurements from one run of a probe.
struct cprobe_result {
  /// The number of synced writes, committed records or reads, depending on the probe.
  uint64_t operations;
  uint64_t bytes;
  uint64_t nanoseconds;
  /// The CPU time used. Only `cprobe_replicate` measures it.
  uint64_t cpu_nanoseconds;
};

/// Creates a file in the state that is fastest to overwrite: zero-filled, synced and evicted from
/// the page cache.
int cprobe_prepare(const char *path, uint64_t bytes);

/// Repeatedly writes and syncs `size` bytes, which must be a multiple of 4096.
///
/// Stops after `nanoseconds_max` or `operations_max`, whichever comes first. Writing starts at
/// `*offset` and wraps around at the end of the file. On return, `*offset` is the next offset, and
/// `latencies` holds the first `latencies_max` latencies in nanoseconds.
///
/// `direct` selects O_DIRECT. If that is unsupported, the call fails with EINVAL or ENOTSUP.
int cprobe_append(const char *path, size_t size, int direct, uint64_t operations_max,
                  uint64_t nanoseconds_max, uint64_t *offset, uint32_t *latencies,
                  size_t latencies_max, struct cprobe_result *result);

/// Reads a file sequentially in chunks of `size` bytes.
///
/// Stops at the end of the file or after `length` bytes, rounded up to a multiple of 4096.
int cprobe_read(const char *path, uint64_t length, size_t size, int direct,
                struct cprobe_result *result);

/// Syncs a file and evicts it from the page cache. On Darwin, only syncs it.
int cprobe_drop_page_cache(const char *path);

/// Returns the number of the file's bytes that are in the page cache, or -1 with errno set.
int64_t cprobe_cached_bytes(const char *path);

/// Runs a minimal three-node replicated log in this process for `nanoseconds_max`.
///
/// The leader commits a record and replies to its client once two nodes have synced the record. The
/// nodes use temporary files in `directory`.
///
/// Each client sends `pipeline` records and waits for their replies before it sends more. If
/// `over_sockets` is set, the clients connect over TCP from a separate thread. Otherwise they run
/// in the leader's event loop, and `pipeline` must be 1. On return, `latencies` holds the first
/// `latencies_max` latencies in nanoseconds.
///
/// The caller must ignore SIGPIPE. Fails with ENOTSUP on platforms without epoll(7).
int cprobe_replicate(const char *directory, int over_sockets, unsigned clients, unsigned pipeline,
                     size_t value_bytes, uint64_t nanoseconds_max, uint32_t *latencies,
                     size_t latencies_max, struct cprobe_result *result);

#endif
