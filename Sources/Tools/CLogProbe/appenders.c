// A log with nothing in it: appenders that sleep until their record is synced, in space that is only reserved. Whoever
// comes first writes what has come meanwhile, for all.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "CLogProbe.h"
#include "calls.h"

#include <errno.h>
#include <pthread.h>
#include <sys/uio.h>

// Writes below SMALL take zeros along where there are none, so that those behind them find space that was written to: as
// a log does with the options that it has by itself (EngineOptions).
enum { SMALL = 32 << 10, ZEROS = 512 << 10 };

struct log {
  int fd;
  uint64_t at, end, zeroed;
  size_t record_bytes;
  uint64_t burden, deadline;
  pthread_mutex_t lock;
  pthread_cond_t news;
  /// What the next write holds, the memory of the one before, and zeros.
  char *next, *other, *zeros;
  unsigned count;
  /// The number of the next write, and of the last one that is synced.
  uint64_t round, synced;
  int is_writing, reason;
  uint64_t records, written;
};

static size_t pages(size_t count) { return (count + PAGE - 1) / PAGE * PAGE; }

static void work(uint64_t nanoseconds) {
  uint64_t start = now();
  while (now() - start < nanoseconds) {}
}

static int write_ahead(struct log *log, char *bytes, size_t size) {
  uint64_t at = log->at, behind = at + size;
  if (size >= SMALL || behind <= log->zeroed || behind + ZEROS > log->end) {
    return write_all(log->fd, bytes, size, at);
  }
  struct iovec pieces[] = {{bytes, size}, {log->zeros, ZEROS}};
  ssize_t put;
  do put = pwritev(log->fd, pieces, 2, (off_t)at);
  while (put < 0 && errno == EINTR);
  if (put < 0) return -1;
  log->zeroed = behind + ZEROS;
  if ((size_t)put >= size) return 0;
  return write_all(log->fd, bytes + put, size - (size_t)put, at + (uint64_t)put);
}

/// Space that nothing was written to, from the beginning of the file on.
static int begin_anew(struct log *log) {
  log->at = log->zeroed = 0;
#ifdef FALLOC_FL_ZERO_RANGE
  if (fallocate(log->fd, FALLOC_FL_ZERO_RANGE, 0, (off_t)log->end) == 0) return 0;
  if (errno != ENOTSUP && errno != EOPNOTSUPP) return -1;
#endif
  return 0;
}

/// Writes for all that wait. The lock is held before and after, and not meanwhile.
static void commit(struct log *log) {
  char *bytes = log->next;
  size_t size = pages(log->count * log->record_bytes);
  uint64_t round = log->round++;
  log->next = log->other;
  log->other = bytes;
  log->count = 0;
  log->is_writing = 1;
  pthread_mutex_unlock(&log->lock);
  work(log->burden);
  int failed = log->at + size > log->end && begin_anew(log) != 0;
  failed = failed || write_ahead(log, bytes, size) != 0 || sync_data(log->fd) != 0;
  int reason = failed ? errno : 0;
  pthread_mutex_lock(&log->lock);
  if (reason != 0) log->reason = reason;
  log->at += size;
  log->written += size;
  log->is_writing = 0;
  log->synced = round;
  pthread_cond_broadcast(&log->news);
}

static void *append(void *argument) {
  struct log *log = argument;
  pthread_mutex_lock(&log->lock);
  while (log->reason == 0 && now() < log->deadline) {
    uint64_t mine = log->round;
    // No two records are the same, so that nothing below can leave one out.
    uint64_t number = ++log->records;
    memcpy(log->next + log->count++ * log->record_bytes, &number, sizeof number);
    while (log->synced < mine && log->reason == 0) {
      if (log->is_writing) {
        pthread_cond_wait(&log->news, &log->lock);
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
  int reason = 0;
  while (reason == 0 && started < appenders) {
    reason = pthread_create(&threads[started], NULL, append, log);
    if (reason == 0) started++;
  }
  for (unsigned i = 0; i < started; i++) pthread_join(threads[i], NULL);
  free(threads);
  errno = reason != 0 ? reason : log->reason;
  return errno == 0 ? 0 : -1;
}

static uint64_t processor_time(void) {
  struct timespec t;
  clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
  return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

int cprobe_shared_append(const char *path, uint64_t bytes, size_t record_bytes, unsigned appenders,
                         int direct, uint64_t burden, uint64_t nanoseconds_max,
                         struct cprobe_result *result) {
  memset(result, 0, sizeof *result);
  size_t size = pages(record_bytes * appenders);
  if (size == 0 || size > bytes) {
    errno = EINVAL;
    return -1;
  }
  struct log log = {.end = bytes, .record_bytes = record_bytes, .burden = burden, .round = 1};
  log.fd = open_file(path, O_RDWR | O_CREAT | O_TRUNC, direct);
  if (log.fd < 0) return -1;
  char *memory = begin_anew(&log) == 0 && fsync(log.fd) == 0 ? noise(2 * size + ZEROS) : NULL;
  if (memory == NULL) return closing(log.fd, -1);
  log.next = memory;
  log.other = log.next + size;
  log.zeros = log.other + size;
  memset(log.zeros, 0, ZEROS);
  pthread_mutex_init(&log.lock, NULL);
  pthread_cond_init(&log.news, NULL);
  uint64_t start = now(), used = processor_time();
  log.deadline = start + nanoseconds_max;
  int outcome = run(&log, appenders);
  result->nanoseconds = now() - start;
  result->processor_nanoseconds = processor_time() - used;
  result->operations = log.records;
  result->bytes = log.written;
  int reason = errno;
  pthread_cond_destroy(&log.news);
  pthread_mutex_destroy(&log.lock);
  free(memory);
  errno = reason;
  return closing(log.fd, outcome);
}
