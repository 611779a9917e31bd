// Thin wrappers for system calls and constants that are unavailable or not portable in Swift.
#ifndef RAFTLOG_CPOSIX_H
#define RAFTLOG_CPOSIX_H

#include <pthread.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/// Returns the O_DIRECT flag for open(2), or 0 if the platform does not have it.
int raftlog_o_direct(void);

/// Allocates `length` bytes at `offset` with fallocate(2), extending the file if necessary. Returns
/// 0, or -1 with errno set. Fails with ENOTSUP on platforms other than Linux.
int raftlog_fallocate(int fd, off_t offset, off_t length);

/// Starts asynchronous writeback of a file range with sync_file_range(2). This does not make the
/// data durable. Does nothing on platforms other than Linux.
void raftlog_begin_writeback(int fd, off_t offset, off_t length);

/// Acquires an exclusive lock on `fd` without blocking. Closing the file releases the lock. Returns
/// 0, or -1 with errno set. Fails with EAGAIN if the lock is already held.
int raftlog_try_lock(int fd);

/// Returns 1 if another open file description holds the lock, 0 if not, or -1 with errno set. On
/// platforms without F_OFD_SETLK, the check briefly acquires a shared lock.
int raftlog_is_locked(int fd);

/// If `*word` equals `expected`, blocks until `raftlog_wake_all` is called or the timeout expires
/// (a futex wait). Pass UINT64_MAX for no timeout. May return spuriously.
void raftlog_wait_while(uint32_t *word, uint32_t expected, uint64_t nanoseconds);

/// Wakes all threads waiting on `word` with one system call.
void raftlog_wake_all(uint32_t *word);

/// Initializes a mutex that, with glibc, spins briefly before blocking. Returns 0 or an error
/// number.
int raftlog_mutex_init(pthread_mutex_t *mutex);

/// A `pthread_t` stored as an integer. `pthread_t` itself is an integer in glibc and a pointer on
/// Darwin, so Swift's strict memory safety would need different annotations on each platform.
typedef uintptr_t raftlog_thread;

/// Starts a thread with pthread_create(3). Returns 0 or an error number.
int raftlog_thread_create(raftlog_thread *thread, void *(*run)(void *), void *argument);

/// Waits for a thread to exit. The thread must not have been joined or detached.
void raftlog_thread_join(raftlog_thread thread);

/// Detaches a thread. The thread must not have been joined or detached.
void raftlog_thread_detach(raftlog_thread thread);

/// Returns nonzero if the file system of `path` has almost no free inodes. It then counts as full.
int raftlog_lacks_inodes(const char *path);

/// Returns the number of bytes available on the file system of `path`, or UINT64_MAX if unknown.
/// `directory` is a descriptor of `path`, through which Linux reports user and group quotas.
uint64_t raftlog_free_bytes(const char *path, int directory);

/// Returns the peak resident set size in bytes, or 0 if getrusage(2) fails.
uint64_t raftlog_peak_resident_bytes(void);

/// The memory limits and the resource use of the process. A missing limit is UINT64_MAX.
typedef struct {
  uint64_t physical_bytes;
  /// The soft limits RLIMIT_DATA and RLIMIT_AS.
  uint64_t data_bytes_max, address_space_bytes_max;
  uint64_t page_bytes;
  double user_seconds, system_seconds;
  int process_id;
} raftlog_resources;

/// Samples the resources with sysconf(3), getrlimit(2) and getrusage(2).
raftlog_resources raftlog_get_resources(void);

/// Makes all threads share one malloc arena, because glibc reserves 64 MiB of address space for
/// each further arena. Call it before starting threads. Does nothing without glibc.
void raftlog_use_one_malloc_arena(void);

/// Makes malloc merge small blocks as they are freed. glibc otherwise merges millions of them in one
/// later call. Does nothing without glibc.
void raftlog_disable_fast_bins(void);

/// Makes malloc keep up to 64 MiB of free memory in each arena for blocks of up to 32 MiB. glibc moves
/// to these limits by itself only after it has freed such a block. Does nothing without glibc.
void raftlog_reuse_large_blocks(void);

/// Returns the heap's free pages to the system. Does nothing without glibc.
void raftlog_trim_heap(void);

/// Writes up to `capacity` bytes of the output of malloc_info(3) and returns their number, which is
/// 0 without glibc.
size_t raftlog_describe_heap(uint8_t *buffer, size_t capacity);

/// Raises the soft limit on open file descriptors as far as allowed and returns the resulting
/// limit. Returns 256 if the limit cannot be read.
uint64_t raftlog_raise_descriptor_limit(void);

#endif
