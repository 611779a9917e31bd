// A minimal group-commit log that writes to unwritten extents. Each appender blocks until its
// record is synced. An appender that finds no write in progress writes all pending records.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "CLogProbe.h"
#include "calls.h"

#include <errno.h>
#include <pthread.h>
#include <sys/uio.h>

// A small write into unwritten extents also zero-fills the space after it, so that later writes
// overwrite initialized blocks. The sizes match the defaults of `EngineOptions`.
enum { SMALL_WRITE_BYTES = 32 << 10, ZERO_FILL_BYTES = 512 << 10 };

struct log {
  int fd;
  uint64_t offset, end, zeroed_end;
  size_t record_bytes;
  uint64_t extra_cpu_ns, deadline;
  pthread_mutex_t lock;
  pthread_cond_t changed;
  /// The buffers for the next write, the current or previous write, and the zero fill.
  char *pending, *writing, *zeros;
  unsigned count;
  /// The sequence numbers of the next write and of the last synced write.
  uint64_t sequence, synced;
  int is_writing, error;
  uint64_t records, written;
};

static size_t round_up_to_page(size_t count) { return (count + PAGE - 1) / PAGE * PAGE; }

static void spin(uint64_t nanoseconds) {
  uint64_t start = now();
  while (now() - start < nanoseconds) {
  }
}

static int write_with_zero_fill(struct log *log, char *bytes, size_t size) {
  uint64_t offset = log->offset, write_end = offset + size;
  if (size >= SMALL_WRITE_BYTES || write_end <= log->zeroed_end ||
      write_end + ZERO_FILL_BYTES > log->end) {
    return write_all(log->fd, bytes, size, offset);
  }
  struct iovec iov[] = {{bytes, size}, {log->zeros, ZERO_FILL_BYTES}};
  ssize_t written;
  do written = pwritev(log->fd, iov, 2, (off_t)offset);
  while (written < 0 && errno == EINTR);
  if (written < 0) return -1;
  log->zeroed_end = write_end + ZERO_FILL_BYTES;
  if ((size_t)written >= size) return 0;
  return write_all(log->fd, bytes + written, size - (size_t)written, offset + (uint64_t)written);
}

/// Rewinds to offset 0 and, if the file system supports it, resets the file to unwritten extents.
static int reset_file(struct log *log) {
  log->offset = log->zeroed_end = 0;
#ifdef FALLOC_FL_ZERO_RANGE
  if (fallocate(log->fd, FALLOC_FL_ZERO_RANGE, 0, (off_t)log->end) == 0) return 0;
  if (errno != ENOTSUP && errno != EOPNOTSUPP) return -1;
#endif
  return 0;
}

/// Writes and syncs all pending records. The caller holds the lock, which is released during I/O.
static void commit(struct log *log) {
  char *bytes = log->pending;
  size_t size = round_up_to_page(log->count * log->record_bytes);
  uint64_t sequence = log->sequence++;
  log->pending = log->writing;
  log->writing = bytes;
  log->count = 0;
  log->is_writing = 1;
  pthread_mutex_unlock(&log->lock);
  spin(log->extra_cpu_ns);
  int failed = log->offset + size > log->end && reset_file(log) != 0;
  failed = failed || write_with_zero_fill(log, bytes, size) != 0 || sync_data(log->fd) != 0;
  int error = failed ? errno : 0;
  pthread_mutex_lock(&log->lock);
  if (error != 0) log->error = error;
  log->offset += size;
  log->written += size;
  log->is_writing = 0;
  log->synced = sequence;
  pthread_cond_broadcast(&log->changed);
}

static void *appender_main(void *argument) {
  struct log *log = argument;
  pthread_mutex_lock(&log->lock);
  while (log->error == 0 && now() < log->deadline) {
    uint64_t awaited = log->sequence;
    // Make each record unique so that the storage stack cannot deduplicate it.
    uint64_t number = ++log->records;
    memcpy(log->pending + log->count++ * log->record_bytes, &number, sizeof number);
    while (log->synced < awaited && log->error == 0) {
      if (log->is_writing) {
        pthread_cond_wait(&log->changed, &log->lock);
      } else {
        commit(log);
      }
    }
  }
  pthread_mutex_unlock(&log->lock);
  return NULL;
}

static int run(struct log *log, unsigned appenders) {
  pthread_t *threads = calloc(appenders, sizeof *threads);
  if (threads == NULL) return -1;
  unsigned started = 0;
  int error = 0;
  while (error == 0 && started < appenders) {
    error = pthread_create(&threads[started], NULL, appender_main, log);
    if (error == 0) started++;
  }
  for (unsigned i = 0; i < started; i++) pthread_join(threads[i], NULL);
  free(threads);
  errno = error != 0 ? error : log->error;
  return errno == 0 ? 0 : -1;
}

static uint64_t cpu_time(void) {
  struct timespec t;
  clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
  return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

int cprobe_shared_append(const char *path, uint64_t bytes, size_t record_bytes, unsigned appenders,
                         int direct, uint64_t extra_cpu_ns, uint64_t nanoseconds_max,
                         struct cprobe_result *result) {
  memset(result, 0, sizeof *result);
  size_t size = round_up_to_page(record_bytes * appenders);
  if (size == 0 || size > bytes) {
    errno = EINVAL;
    return -1;
  }
  struct log log = {
      .end = bytes, .record_bytes = record_bytes, .extra_cpu_ns = extra_cpu_ns, .sequence = 1};
  log.fd = open_file(path, O_RDWR | O_CREAT | O_TRUNC, direct);
  if (log.fd < 0) return -1;
  char *memory =
      reset_file(&log) == 0 && fsync(log.fd) == 0 ? alloc_random(2 * size + ZERO_FILL_BYTES) : NULL;
  if (memory == NULL) return close_and_return(log.fd, -1);
  log.pending = memory;
  log.writing = log.pending + size;
  log.zeros = log.writing + size;
  memset(log.zeros, 0, ZERO_FILL_BYTES);
  pthread_mutex_init(&log.lock, NULL);
  pthread_cond_init(&log.changed, NULL);
  uint64_t start = now(), cpu_start = cpu_time();
  log.deadline = start + nanoseconds_max;
  int status = run(&log, appenders);
  result->nanoseconds = now() - start;
  result->cpu_nanoseconds = cpu_time() - cpu_start;
  result->operations = log.records;
  result->bytes = log.written;
  int error = errno;
  pthread_cond_destroy(&log.changed);
  pthread_mutex_destroy(&log.lock);
  free(memory);
  errno = error;
  return close_and_return(log.fd, status);
}
