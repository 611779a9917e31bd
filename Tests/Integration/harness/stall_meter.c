// An LD_PRELOAD library that measures for how long a node's event loop and state machine are held.
// Requires Linux. stalls.py compiles the library and reads the results.
//
// Both times are CPU time of one thread, so they exclude the time for which the host runs others.
//
// - The event loop is held from one epoll_wait to the next, because it sees no message meanwhile.
// - The state machine is held until its thread goes to sleep or a local read gets its reply. A
//   thread of this library sends such reads continuously. If the state machine is busy with many
//   short steps, the result also includes those that run while the read or its reply is on the way.
//
//   METER_FILE  A file that holds a `struct meter`, which is shared with the test.
//   METER_PORT  The node's client port on the loopback interface.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

// Looks up the function that one of this file replaces, once for each use of the macro.
#define REAL(name)                             \
  ({                                           \
    static void *_Atomic real;                 \
    if (!real) real = dlsym(RTLD_NEXT, #name); \
    (__typeof__(name) *)(void *)real;          \
  })

// `Meter` in stalls.py has the same fields.
static struct meter {
  _Atomic int64_t loop_ns_max, machine_ns_max, log_bytes, probes, loop_thread;
  // The test sets these two.
  _Atomic int64_t machine_thread, clock_offset_seconds;
} *meter;

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = REAL(clock_gettime)(clock, time);
  if (result == 0 && clock == CLOCK_REALTIME && meter) time->tv_sec += meter->clock_offset_seconds;
  return result;
}

static int64_t nanoseconds(clockid_t clock) {
  struct timespec time;
  // The thread of the state machine exits when the node shuts down.
  if (clock_gettime(clock, &time) != 0) return 0;
  return time.tv_sec * 1000000000 + time.tv_nsec;
}

static void record(_Atomic int64_t *maximum, int64_t value) {
  if (value > *maximum) *maximum = value;
}

int epoll_wait(int fd, struct epoll_event *events, int count, int timeout) {
  static __thread int64_t turn_start;
  if (turn_start == 0) {
    // Dispatch also has a thread that polls.
    char name[16];
    pthread_getname_np(pthread_self(), name, sizeof name);
    if (strncmp(name, "NIO-", 4) != 0) return REAL(epoll_wait)(fd, events, count, timeout);
    meter->loop_thread = gettid();
  } else {
    record(&meter->loop_ns_max, nanoseconds(CLOCK_THREAD_CPUTIME_ID) - turn_start);
  }
  int result = REAL(epoll_wait)(fd, events, count, timeout);
  turn_start = nanoseconds(CLOCK_THREAD_CPUTIME_ID);
  return result;
}

static void end_machine_hold(void) {
  static _Atomic int64_t hold_start;
  // This is how pthread_getcpuclockid derives the ID of a thread's CPU clock.
  int64_t now = nanoseconds((clockid_t)(~(unsigned)meter->machine_thread << 3 | 6));
  int64_t start = atomic_exchange(&hold_start, now);
  if (start != 0) record(&meter->machine_ns_max, now - start);
}

// An idle lane waits on a futex, in `Parker`.
long syscall(long number, ...) {
  long a[6];
  va_list arguments;
  va_start(arguments, number);
  for (int i = 0; i < 6; i++) a[i] = va_arg(arguments, long);
  va_end(arguments);
  if (number == SYS_futex && (int)a[1] == FUTEX_WAIT_PRIVATE && meter &&
      gettid() == meter->machine_thread) {
    end_machine_hold();
  }
  return REAL(syscall)(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

// Counts a write to a segment, unless it is zero fill.
static void count_write(int fd, const char *bytes, size_t count) {
  if (count == 0 || (bytes[0] == 0 && memcmp(bytes, bytes + 1, count - 1) == 0)) return;
  char link[32], path[PATH_MAX];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(link, path, sizeof path);
  if (length > 4 && memcmp(path + length - 4, ".wal", 4) == 0) meter->log_bytes += count;
}

ssize_t pwrite(int fd, const void *buffer, size_t count, off_t offset) {
  count_write(fd, buffer, count);
  return REAL(pwrite)(fd, buffer, count, offset);
}

ssize_t pwritev(int fd, const struct iovec *buffers, int count, off_t offset) {
  for (int i = 0; i < count; i++) count_write(fd, buffers[i].iov_base, buffers[i].iov_len);
  return REAL(pwritev)(fd, buffers, count, offset);
}

// Returns whether the node gave the expected reply.
static int call(int fd, const char *request, const char *expected) {
  char reply[16];
  ssize_t length = strlen(expected);
  return send(fd, request, strlen(request), MSG_NOSIGNAL) > 0 &&
         recv(fd, reply, length, MSG_WAITALL) == length && memcmp(reply, expected, length) == 0;
}

static void *probe(void *port) {
  const useconds_t interval = 4000;
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons((intptr_t)port)};
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  while (meter->machine_thread == 0) usleep(interval);
  // A case may close the connection.
  for (;; usleep(interval)) {
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(fd, (struct sockaddr *)&address, sizeof address) == 0 &&
        call(fd, "READONLY\r\n", "+OK\r\n")) {
      for (; call(fd, "EXISTS probe\r\n", ":0\r\n"); usleep(interval)) {
        end_machine_hold();
        meter->probes++;
      }
    }
    close(fd);
  }
  return NULL;
}

__attribute__((constructor)) static void start(void) {
  int fd = open(getenv("METER_FILE"), O_RDWR);
  meter = mmap(NULL, sizeof *meter, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (meter == MAP_FAILED) abort();
  close(fd);
  // Leave all signals to the node's own threads.
  sigset_t all, original;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &original);
  pthread_t thread;
  if (pthread_create(&thread, NULL, probe, (void *)(intptr_t)atoi(getenv("METER_PORT")))) abort();
  pthread_sigmask(SIG_SETMASK, &original, NULL);
}
