// What the device does when nothing stands between it and the program: the ceiling that the log is
// measured against. Plain system calls and a clock, nothing else, so that nobody can say that the
// probe was slow.
#ifndef RAFTLOG_CPROBE_H
#define RAFTLOG_CPROBE_H

#include <stddef.h>
#include <stdint.h>

/// What a probe did.
struct cprobe_result {
  /// Writes that were synced, or reads.
  uint64_t operations;
  uint64_t bytes;
  uint64_t nanoseconds;
  /// What the nodes of a group, or appenders that share a file, have used; 0 for other probes.
  uint64_t processor_nanoseconds;
};

/// Makes a file that a device takes writes to fastest: filled with zeros, synced, and out of the page cache. 0, or -1 with
/// errno.
int cprobe_prepare(const char *path, uint64_t bytes);

/// One appender: writes of `size` bytes, each followed by a sync, until `nanoseconds_max` have passed
/// or `operations_max` are done. `size` is a multiple of 4096.
///
/// `direct` writes around the page cache (errno EINVAL or ENOTSUP where that is not possible).
/// `*offset` is where to begin and becomes where it ended; at the end of the file it begins again.
/// The first `latencies_max` latencies, in nanoseconds, go to `latencies`. 0, or -1 with errno.
int cprobe_append(const char *path, size_t size, int direct, uint64_t operations_max,
                  uint64_t nanoseconds_max, uint64_t *offset, uint32_t *latencies,
                  size_t latencies_max, struct cprobe_result *result);

/// The same with what a log has to do besides. Its file is new: space for `bytes` that is only reserved, and small writes take
/// zeros along. `appenders` threads each sleep until their record is synced, which is written with all that have come
/// meanwhile; each write takes `burden` nanoseconds of processor time more than it has to. 0, or -1 with errno.
int cprobe_shared_append(const char *path, uint64_t bytes, size_t record_bytes, unsigned appenders,
                         int direct, uint64_t burden, uint64_t nanoseconds_max,
                         struct cprobe_result *result);

/// One reader: the first `length` bytes of the file, or what there is of them, `size` bytes a read.
/// Reads whole pages, so `length` is rounded up to them. 0, or -1 with errno.
int cprobe_read(const char *path, uint64_t length, size_t size, int direct,
                struct cprobe_result *result);

/// Writes the file's dirty pages and drops all of them from the page cache. 0, or -1 with errno.
int cprobe_forget(const char *path);

/// Bytes of the file that are in the page cache; -1 with errno.
int64_t cprobe_cached_bytes(const char *path);

/// The ceiling of a replicated log: three nodes in this process that sync records, answer as soon as two
/// of them have one, and do nothing else. `clients` each wait for their answer before they ask again, for
/// `nanoseconds_max`; they live in the leader's loop, or are connections on a thread of their own
/// (`over_sockets`), each of which may send `pipeline` records together; for the others it is 1. Files are
/// made in `directory`, and are gone afterwards. Each answer takes `burden` nanoseconds of processor time
/// more than it has to: half of them in the leader, the others in the followers.
///
/// The first `latencies_max` latencies, in nanoseconds, go to `latencies`. SIGPIPE has to be ignored.
/// 0, or -1 with errno: ENOTSUP where there is no epoll(7).
int cprobe_group(const char *directory, int over_sockets, unsigned clients, unsigned pipeline,
                 size_t value_bytes, uint64_t burden, uint64_t nanoseconds_max, uint32_t *latencies,
                 size_t latencies_max, struct cprobe_result *result);

#endif
