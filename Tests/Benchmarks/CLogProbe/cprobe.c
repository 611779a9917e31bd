#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "CLogProbe.h"
#include "calls.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { FILL_CHUNK_BYTES = 1 << 20 };

static int drop_pages(int fd) {
#ifdef __APPLE__
  (void)fd;
  return 0;
#else
  int error = posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
  if (error == 0) return 0;
  errno = error;
  return -1;
#endif
}

static int fill_with_zeros(int fd, uint64_t bytes) {
  char *zeros = calloc(1, FILL_CHUNK_BYTES);
  if (zeros == NULL) return -1;
  int status = 0;
  for (uint64_t offset = 0; offset < bytes && status == 0; offset += FILL_CHUNK_BYTES) {
    uint64_t remaining = bytes - offset;
    status = write_all(fd, zeros,
                       remaining < FILL_CHUNK_BYTES ? (size_t)remaining : FILL_CHUNK_BYTES, offset);
  }
  free(zeros);
  return status;
}

int cprobe_prepare(const char *path, uint64_t bytes) {
  int fd = open_file(path, O_RDWR | O_CREAT | O_TRUNC, 0);
  if (fd < 0) return -1;
#ifdef __linux__
  if (fallocate(fd, 0, 0, (off_t)bytes) != 0 && errno != ENOTSUP && errno != EOPNOTSUPP) {
    return close_and_return(fd, -1);
  }
#endif
  if (fill_with_zeros(fd, bytes) != 0) return close_and_return(fd, -1);
  if (sync_all(fd) != 0) return close_and_return(fd, -1);
  return close_and_return(fd, drop_pages(fd));
}

int cprobe_append(const char *path, size_t size, int direct, uint64_t operations_max,
                  uint64_t nanoseconds_max, uint64_t *offset, uint32_t *latencies,
                  size_t latencies_max, struct cprobe_result *result) {
  memset(result, 0, sizeof *result);
  int fd = open_file(path, O_RDWR, direct);
  if (fd < 0) return -1;
  struct stat info;
  if (fstat(fd, &info) != 0) return close_and_return(fd, -1);
  uint64_t end = (uint64_t)info.st_size;
  if (size == 0 || size % PAGE != 0 || size > end) {
    errno = EINVAL;
    return close_and_return(fd, -1);
  }
  // Start with a cold cache, as the log does with a new segment.
  if (drop_pages(fd) != 0) return close_and_return(fd, -1);
  char *bytes = alloc_random(size);
  if (bytes == NULL) return close_and_return(fd, -1);

  int status = 0;
  uint64_t position = *offset, count = 0;
  uint64_t start = now(), before = start, after = start;
  while (count < operations_max && after - start < nanoseconds_max) {
    if (position + size > end) position = 0;
    // Make each write unique so that the storage stack cannot deduplicate it.
    memcpy(bytes, &before, sizeof before);
    if (write_all(fd, bytes, size, position) != 0 || sync_data(fd) != 0) {
      status = -1;
      break;
    }
    position += size;
    after = now();
    uint64_t latency = after - before;
    if (count < latencies_max)
      latencies[count] = latency > UINT32_MAX ? UINT32_MAX : (uint32_t)latency;
    count++;
    before = after;
  }
  *offset = position;
  result->operations = count;
  result->bytes = count * size;
  result->nanoseconds = after - start;
  int error = errno;
  free(bytes);
  errno = error;
  return close_and_return(fd, status);
}

int cprobe_read(const char *path, uint64_t length, size_t size, int direct,
                struct cprobe_result *result) {
  memset(result, 0, sizeof *result);
  int fd = open_file(path, O_RDONLY, direct);
  if (fd < 0) return -1;
  void *memory = NULL;
  int error = posix_memalign(&memory, PAGE, size);
  if (error != 0) {
    errno = error;
    return close_and_return(fd, -1);
  }
  int status = 0;
  uint64_t end = (length + PAGE - 1) / PAGE * PAGE;
  uint64_t start = now();
  while (result->bytes < end) {
    uint64_t remaining = end - result->bytes;
    size_t count = remaining < size ? (size_t)remaining : size;
    ssize_t bytes_read = pread(fd, memory, count, (off_t)result->bytes);
    if (bytes_read < 0 && errno == EINTR) continue;
    if (bytes_read < 0) status = -1;
    if (bytes_read <= 0) break;
    result->operations++;
    result->bytes += (uint64_t)bytes_read;
    // A short read means end of file. Another read would be misaligned for O_DIRECT.
    if ((size_t)bytes_read < count) break;
  }
  result->nanoseconds = now() - start;
  error = errno;
  free(memory);
  errno = error;
  return close_and_return(fd, status);
}

int cprobe_drop_page_cache(const char *path) {
  int fd = open_file(path, O_RDONLY, 0);
  if (fd < 0) return -1;
  if (sync_all(fd) != 0) return close_and_return(fd, -1);
  return close_and_return(fd, drop_pages(fd));
}

int64_t cprobe_cached_bytes(const char *path) {
  int fd = open_file(path, O_RDONLY, 0);
  if (fd < 0) return -1;
  struct stat info;
  if (fstat(fd, &info) != 0) return close_and_return(fd, -1);
  size_t size = (size_t)info.st_size;
  if (size == 0) return close_and_return(fd, 0);
  void *map = mmap(NULL, size, PROT_READ, MAP_SHARED, fd, 0);
  close_and_return(fd, 0);
  if (map == MAP_FAILED) return -1;
  size_t page = (size_t)sysconf(_SC_PAGESIZE);
  size_t pages = (size + page - 1) / page;
  unsigned char *present = malloc(pages);
  int64_t cached = -1;
  if (present != NULL && mincore(map, size, (void *)present) == 0) {
    cached = 0;
    for (size_t i = 0; i < pages; i++) cached += (present[i] & 1) * (int64_t)page;
  }
  int error = errno;
  free(present);
  munmap(map, size);
  errno = error;
  return cached;
}
