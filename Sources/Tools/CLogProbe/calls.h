// The system calls that all probes make.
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

/// open(2), with O_DIRECT where that is asked for and there is such a thing.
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

/// Closes `fd` and keeps the reason of a failure. Returns `status`.
static inline int closing(int fd, int status) {
  int reason = errno;
  close(fd);
  errno = reason;
  return status;
}

static inline int write_all(int fd, const char *bytes, size_t count, uint64_t offset) {
  while (count > 0) {
    ssize_t put = pwrite(fd, bytes, count, (off_t)offset);
    if (put < 0) {
      if (errno == EINTR) continue;
      return -1;
    }
    bytes += put;
    offset += (uint64_t)put;
    count -= (size_t)put;
  }
  return 0;
}

/// Memory that O_DIRECT takes, filled with what no device can compress.
static inline char *noise(size_t count) {
  void *memory = NULL;
  int reason = posix_memalign(&memory, PAGE, count);
  if (reason != 0) {
    errno = reason;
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
