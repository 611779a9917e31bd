#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "CLogPOSIX.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <time.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <limits.h>

#if defined(__GLIBC__)
#include <malloc.h>
#endif

#if defined(__linux__)
#include <linux/futex.h>
#include <sys/prctl.h>
#include <sys/quota.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#elif defined(__APPLE__)
#include <os/os_sync_wait_on_address.h>
#include <sys/mount.h>
#else
#error "raftlog runs on Linux and on Darwin"
#endif

int raftlog_o_direct(void) {
#ifdef O_DIRECT
  return O_DIRECT;
#else
  return 0;
#endif
}

int raftlog_fallocate(int fd, off_t offset, off_t length) {
#ifdef __linux__
  return fallocate(fd, 0, offset, length);
#else
  (void)fd;
  (void)offset;
  (void)length;
  errno = ENOTSUP;
  return -1;
#endif
}

void raftlog_begin_writeback(int fd, off_t offset, off_t length) {
#ifdef __linux__
  (void)sync_file_range(fd, offset, length, SYNC_FILE_RANGE_WRITE);
#else
  (void)fd;
  (void)offset;
  (void)length;
#endif
}

#ifdef F_OFD_SETLK
// Like flock(2) locks, open file description locks are released when the file is closed, even by a
// crash. They can also be queried without being acquired, so a reader that checks for a writer
// cannot prevent one from starting.
int raftlog_try_lock(int fd) {
  struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
  return fcntl(fd, F_OFD_SETLK, &lock);
}

int raftlog_is_locked(int fd) {
  struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
  if (fcntl(fd, F_OFD_GETLK, &lock) != 0) return -1;
  return lock.l_type != F_UNLCK;
}
#else
int raftlog_try_lock(int fd) { return flock(fd, LOCK_EX | LOCK_NB); }

int raftlog_is_locked(int fd) {
  if (flock(fd, LOCK_SH | LOCK_NB) != 0) return errno == EWOULDBLOCK ? 1 : -1;
  flock(fd, LOCK_UN);
  return 0;
}
#endif

#ifdef __linux__
void raftlog_wait_while(uint32_t *word, uint32_t expected, uint64_t nanoseconds) {
  struct timespec time = {.tv_sec = nanoseconds / 1000000000, .tv_nsec = nanoseconds % 1000000000};
  syscall(SYS_futex, word, FUTEX_WAIT_PRIVATE, expected, nanoseconds == UINT64_MAX ? NULL : &time, NULL, 0);
}

void raftlog_wake_all(uint32_t *word) {
  syscall(SYS_futex, word, FUTEX_WAKE_PRIVATE, INT_MAX, NULL, NULL, 0);
}
#else
void raftlog_wait_while(uint32_t *word, uint32_t expected, uint64_t nanoseconds) {
  if (nanoseconds == UINT64_MAX) {
    os_sync_wait_on_address(word, expected, sizeof *word, OS_SYNC_WAIT_ON_ADDRESS_NONE);
  } else {
    os_sync_wait_on_address_with_timeout(
      word, expected, sizeof *word, OS_SYNC_WAIT_ON_ADDRESS_NONE, OS_CLOCK_MACH_ABSOLUTE_TIME, nanoseconds);
  }
}

void raftlog_wake_all(uint32_t *word) {
  os_sync_wake_by_address_all(word, sizeof *word, OS_SYNC_WAKE_BY_ADDRESS_NONE);
}
#endif

int raftlog_mutex_init(pthread_mutex_t *mutex) {
#ifdef __GLIBC__
  pthread_mutexattr_t attributes;
  pthread_mutexattr_init(&attributes);
  pthread_mutexattr_settype(&attributes, PTHREAD_MUTEX_ADAPTIVE_NP);
  int error = pthread_mutex_init(mutex, &attributes);
  pthread_mutexattr_destroy(&attributes);
  return error;
#else
  return pthread_mutex_init(mutex, NULL);
#endif
}

int raftlog_thread_create(raftlog_thread *thread, void *(*run)(void *), void *argument) {
  pthread_t created;
#ifdef __APPLE__
  // Darwin's default stack is 512 KiB. Use 8 MiB, the usual size on Linux.
  pthread_attr_t attributes;
  int error = pthread_attr_init(&attributes);
  if (error != 0) return error;
  error = pthread_attr_setstacksize(&attributes, 8 << 20);
  if (error == 0) error = pthread_create(&created, &attributes, run, argument);
  pthread_attr_destroy(&attributes);
#else
  int error = pthread_create(&created, NULL, run, argument);
#endif
  if (error == 0) *thread = (raftlog_thread)created;
  return error;
}

void raftlog_thread_join(raftlog_thread thread) { pthread_join((pthread_t)thread, NULL); }

void raftlog_thread_detach(raftlog_thread thread) { pthread_detach((pthread_t)thread); }

// A file system without a fixed number of inodes reports a total of zero.
static int lacks_inodes(const struct statvfs *s) { return s->f_files > 0 && s->f_favail < 16; }

int raftlog_lacks_inodes(const char *path) {
  struct statvfs s;
  return statvfs(path, &s) == 0 && lacks_inodes(&s);
}

#ifdef SYS_quotactl_fd
// Returns the part of `bytes` that a quota leaves to a user or group. Root has no quota.
static uint64_t within_quota(uint64_t bytes, int directory, int type, unsigned id) {
  struct dqblk q;
  if (id == 0 || syscall(SYS_quotactl_fd, directory, QCMD((unsigned)Q_GETQUOTA, type), id, &q) != 0)
    return bytes;
  // Writes above a soft limit begin to fail once its grace period ends.
  uint64_t limits[] = {q.dqb_bsoftlimit * 1024, q.dqb_bhardlimit * 1024};
  for (int i = 0; i < 2; i++) {
    uint64_t rest = limits[i] > q.dqb_curspace ? limits[i] - q.dqb_curspace : 0;
    if (limits[i] > 0 && rest < bytes) bytes = rest;
  }
  return bytes;
}
#endif

uint64_t raftlog_free_bytes(const char *path, int directory) {
  // The descriptor comes first, because the path changes if a parent is moved.
  struct statvfs s;
  if (fstatvfs(directory, &s) != 0 && statvfs(path, &s) != 0) return UINT64_MAX;
  if (lacks_inodes(&s)) return 0;
#ifdef __APPLE__
  // Darwin's statvfs has 32-bit block counts, which cannot represent 16 TiB of 4 KiB blocks.
  struct statfs wide;
  if (fstatfs(directory, &wide) != 0 && statfs(path, &wide) != 0) return UINT64_MAX;
  return (uint64_t)wide.f_bavail * (uint64_t)wide.f_bsize;
#else
  uint64_t bytes = (uint64_t)s.f_bavail * (uint64_t)s.f_frsize;
#ifdef SYS_quotactl_fd
  // statvfs shows only project quotas. A seccomp filter may kill a process that asks for the others.
  struct stat status;
  if (prctl(PR_GET_SECCOMP) == 0 && fstat(directory, &status) == 0) {
    gid_t group = status.st_mode & S_ISGID ? status.st_gid : getegid();
    bytes = within_quota(bytes, directory, USRQUOTA, geteuid());
    bytes = within_quota(bytes, directory, GRPQUOTA, group);
  }
#endif
  return bytes;
#endif
}

uint64_t raftlog_raise_descriptor_limit(void) {
  struct rlimit limit;
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return 256;
  struct rlimit before = limit;
  limit.rlim_cur = limit.rlim_max;
#ifdef __APPLE__
  // Darwin can reject a soft limit above OPEN_MAX. Keep an inherited limit that is already higher.
  if (limit.rlim_cur > OPEN_MAX) limit.rlim_cur = OPEN_MAX;
  if (limit.rlim_cur < before.rlim_cur) return before.rlim_cur;
#endif
  // Keep the current limit if it cannot be raised.
  return setrlimit(RLIMIT_NOFILE, &limit) == 0 ? limit.rlim_cur : before.rlim_cur;
}

uint64_t raftlog_peak_resident_bytes(void) {
  struct rusage usage;
  if (getrusage(RUSAGE_SELF, &usage) != 0) return 0;
#ifdef __APPLE__
  return (uint64_t)usage.ru_maxrss;
#else
  return (uint64_t)usage.ru_maxrss * 1024;
#endif
}

static uint64_t soft_limit(int resource) {
  struct rlimit limit;
  if (getrlimit(resource, &limit) != 0 || limit.rlim_cur == RLIM_INFINITY) return UINT64_MAX;
  return limit.rlim_cur;
}

raftlog_resources raftlog_get_resources(void) {
  struct rusage usage = {0};
  getrusage(RUSAGE_SELF, &usage);
  long pages = sysconf(_SC_PHYS_PAGES);
  uint64_t page_bytes = (uint64_t)sysconf(_SC_PAGESIZE);
  return (raftlog_resources){
      .physical_bytes = pages > 0 ? (uint64_t)pages * page_bytes : UINT64_MAX,
      .data_bytes_max = soft_limit(RLIMIT_DATA),
      .address_space_bytes_max = soft_limit(RLIMIT_AS),
      .page_bytes = page_bytes,
      .user_seconds = (double)usage.ru_utime.tv_sec + (double)usage.ru_utime.tv_usec / 1e6,
      .system_seconds = (double)usage.ru_stime.tv_sec + (double)usage.ru_stime.tv_usec / 1e6,
      .process_id = getpid(),
  };
}

void raftlog_use_one_malloc_arena(void) {
#if defined(__GLIBC__)
  mallopt(M_ARENA_MAX, 1);
#endif
}

void raftlog_disable_fast_bins(void) {
#if defined(__GLIBC__)
  mallopt(M_MXFAST, 0);
#endif
}

void raftlog_reuse_large_blocks(void) {
#if defined(__GLIBC__)
  mallopt(M_MMAP_THRESHOLD, 32 << 20);
  mallopt(M_TRIM_THRESHOLD, 64 << 20);
#endif
}

void raftlog_trim_heap(void) {
#if defined(__GLIBC__)
  malloc_trim(0);
#endif
}

size_t raftlog_describe_heap(uint8_t *buffer, size_t capacity) {
#if defined(__GLIBC__)
  FILE *stream = fmemopen(buffer, capacity, "w");
  if (stream == NULL) return 0;
  malloc_info(0, stream);
  fclose(stream);
  return strnlen((const char *)buffer, capacity);
#else
  (void)buffer;
  (void)capacity;
  return 0;
#endif
}
