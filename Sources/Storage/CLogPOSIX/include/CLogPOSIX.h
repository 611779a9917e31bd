// System calls and constants that Swift's C library overlay does not show. Nothing here decides
// anything: one inline function a call, so that the Swift side reads as if it had called it.
#ifndef RAFTLOG_CPOSIX_H
#define RAFTLOG_CPOSIX_H

#include <pthread.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/// open(2)'s O_DIRECT, or 0 where the platform has none (the caller then never asks for it).
int raftlog_o_direct(void);

/// fallocate(2) without flags: reserves `length` bytes and grows the file to them. 0, or -1 with
/// errno; ENOTSUP where the platform has no such call.
int raftlog_fallocate(int fd, off_t offset, off_t length);

/// Has the device begin with what was written to this part of a file, and does not wait (sync_file_range(2)). Nothing is
/// durable for it; where the platform has no such call the next sync does it all.
void raftlog_begin_writeback(int fd, off_t offset, off_t length);

/// Takes an exclusive lock that belongs to the open file `fd` and ends with it; never waits. 0, or -1
/// with errno EAGAIN when somebody else holds it.
int raftlog_try_lock(int fd);

/// 1 when another open file holds the lock, 0 when none does, -1 with errno; takes nothing itself.
int raftlog_is_locked(int fd);

/// Sleeps while `*word` is `expected`, until `raftlog_wake_all` is called for it, or that much time has passed: UINT64_MAX
/// for as long as it takes; may also return for no reason.
void raftlog_wait_while(uint32_t *word, uint32_t expected, uint64_t nanoseconds);

/// Wakes every thread that sleeps on `word`, with one call.
void raftlog_wake_all(uint32_t *word);

/// Initializes a mutex that spins for a moment before it sleeps, where there is such a thing.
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

/// Bytes that are free to this process on the file system of `path`; UINT64_MAX if unknown.
uint64_t raftlog_free_bytes(const char *path);

/// Bytes of the resident set at its peak, as getrusage(2) counts them.
uint64_t raftlog_peak_resident_bytes(void);

/// Lets the process open as many files and connections as its hard limit allows, and returns how many
/// that are.
uint64_t raftlog_raise_descriptor_limit(void);

/// Says on standard error which seed a thread was running when the program traps there, and lets the
/// trap go on: an assertion that fails names what brings it about again.
void raftlog_tell_seed_on_trap(void);

/// The seed that this thread is running.
void raftlog_note_seed(uint64_t seed);

#endif
