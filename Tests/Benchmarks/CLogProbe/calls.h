// System call wrappers shared by all probes.
#ifndef RAFTLOG_CPROBE_CALLS_H
#define RAFTLOG_CPROBE_CALLS_H

#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { PAGE = 4096 };

static inline uint64_t now(void) {
  struct timespec t;
  clock_gettime(CLOCK_MONOTONIC, &t);
  return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

static inline int sync_data(int fd) {
#ifdef __APPLE__
  return fcntl(fd, F_FULLFSYNC);
#else
  return fdatasync(fd);
#endif
}

/// Like `sync_data`, but includes all metadata.
static inline int sync_all(int fd) {
#ifdef __APPLE__
  return sync_data(fd);
#else
  return fsync(fd);
#endif
}

/// Opens a file, with O_DIRECT if `direct` is set. Fails with ENOTSUP if O_DIRECT is unavailable.
static inline int open_file(const char *path, int flags, int direct) {
#ifdef O_DIRECT
  if (direct) flags |= O_DIRECT;
#else
  if (direct) {
    errno = ENOTSUP;
    return -1;
  }
#endif
  return open(path, flags | O_CLOEXEC, 0644);
}

/// Closes `fd` without changing errno, and returns `status`.
static inline int close_and_return(int fd, int status) {
  int error = errno;
  close(fd);
  errno = error;
  return status;
}

static inline int write_all(int fd, const char *bytes, size_t count, uint64_t offset) {
  while (count > 0) {
    ssize_t written = pwrite(fd, bytes, count, (off_t)offset);
    if (written < 0) {
      if (errno == EINTR) continue;
      return -1;
    }
    bytes += written;
    offset += (uint64_t)written;
    count -= (size_t)written;
  }
  return 0;
}

/// Allocates an incompressible buffer that is aligned for O_DIRECT. The caller must free it.
static inline char *alloc_random(size_t count) {
  void *memory = NULL;
  int error = posix_memalign(&memory, PAGE, count);
  if (error != 0) {
    errno = error;
    return NULL;
  }
  uint64_t state = 0x9E3779B97F4A7C15u;
  for (size_t i = 0; i + 8 <= count; i += 8) {
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    memcpy((char *)memory + i, &state, 8);
  }
  return memory;
}

#endif
