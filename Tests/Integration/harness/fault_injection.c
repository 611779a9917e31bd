// An LD_PRELOAD library that injects faults into system calls on the files of one directory.
//
// A failed call has no effect, except for a torn write. All of these variables must be set:
//
//   FAULT_CALL    A glob that selects from pread, pwrite, fdatasync, fsync, ftruncate, fallocate,
//                 openat (only with O_CREAT), renameat and unlinkat.
//   FAULT_KIND    EIO, ENOSPC, EMFILE or EINTR: the call fails with that error.
//                 SHORT: pread or pwrite transfers a third of the requested bytes.
//                 TORN: pwrite writes a third of the bytes, then fails with EIO.
//                 SKIP: fdatasync does nothing, and succeeds.
//                 DELAY: the call waits, then succeeds. FAULT_DELAY must name a file that holds the
//                 delay in milliseconds. A change of the file also affects calls that are waiting.
//   FAULT_NTH     The first matching call to fail, counted from 1.
//   FAULT_STEP    The interval between faults: 1 for every call, 2 for every other call.
//   FAULT_COUNT   The number of faults, or 0 for no limit.
//   FAULT_UNDER   The absolute path of the directory, without symbolic links.
//   FAULT_FILES   A glob for paths relative to the directory. The directory itself is ".".
//   FAULT_LOG     A file that receives "loaded" at startup and "CALL FILE" for each failure.
//
// Requires Linux and glibc. faults.py compiles and configures the library.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static const char *fault_call, *fault_under, *fault_files, *fault_log, *fault_delay;
static long fault_nth, fault_step, fault_count, matching_calls;
static int fault_errno, fault_short, fault_torn, fault_skip;

static void report(const char *event, const char *path) {
  char line[PATH_MAX + 64];
  int length = snprintf(line, sizeof line, "%s %s\n", event, path);
  int log = (int)syscall(SYS_openat, AT_FDCWD, fault_log, O_WRONLY | O_CREAT | O_APPEND, 0644);
  if (log < 0) return;
  syscall(SYS_write, log, line, (size_t)length);
  syscall(SYS_close, log);
}

static const char *required_env(const char *name) {
  const char *value = getenv(name);
  if (value) return value;
  fprintf(stderr, "fault_injection: %s is not set\n", name);
  _exit(99);
}

__attribute__((constructor)) static void configure(void) {
  fault_call = required_env("FAULT_CALL");
  fault_under = required_env("FAULT_UNDER");
  fault_files = required_env("FAULT_FILES");
  fault_log = required_env("FAULT_LOG");
  fault_nth = atol(required_env("FAULT_NTH"));
  fault_step = atol(required_env("FAULT_STEP"));
  fault_count = atol(required_env("FAULT_COUNT"));
  if (fault_nth < 1 || fault_step < 1) {
    fprintf(stderr, "fault_injection: FAULT_NTH and FAULT_STEP must be at least 1\n");
    _exit(99);
  }
  const char *kind = required_env("FAULT_KIND");
  if (!strcmp(kind, "EIO")) fault_errno = EIO;
  else if (!strcmp(kind, "ENOSPC")) fault_errno = ENOSPC;
  else if (!strcmp(kind, "EMFILE")) fault_errno = EMFILE;
  else if (!strcmp(kind, "EINTR")) fault_errno = EINTR;
  else if (!strcmp(kind, "SHORT")) fault_short = 1;
  else if (!strcmp(kind, "TORN")) fault_errno = EIO, fault_short = fault_torn = 1;
  else if (!strcmp(kind, "SKIP")) fault_skip = 1;
  else if (!strcmp(kind, "DELAY")) fault_delay = required_env("FAULT_DELAY");
  else { fprintf(stderr, "fault_injection: unknown FAULT_KIND %s\n", kind); _exit(99); }
  report("loaded", "");
}

// Returns `path` relative to FAULT_UNDER, or NULL if it is outside that directory.
static const char *relative_path(const char *path) {
  size_t length = strlen(fault_under);
  if (strncmp(path, fault_under, length)) return NULL;
  if (path[length] == 0) return ".";
  return path[length] == '/' ? path + length + 1 : NULL;
}

static long now_milliseconds(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static long delay_milliseconds(void) {
  char text[32] = "";
  int file = (int)syscall(SYS_openat, AT_FDCWD, fault_delay, O_RDONLY | O_CLOEXEC);
  if (file < 0) return 0;
  syscall(SYS_read, file, text, sizeof text - 1);
  syscall(SYS_close, file);
  return atol(text);
}

static void delay(void) {
  long start = now_milliseconds(), remaining;
  while ((remaining = start + delay_milliseconds() - now_milliseconds()) > 0)
    usleep((useconds_t)(remaining < 20 ? remaining : 20) * 1000);
}

// Counts a matching call and returns true if it must fail. `name` is relative to the directory
// `fd`, or NULL if the call operates on `fd` itself.
static int should_fail(const char *call, int fd, const char *name) {
  if (fnmatch(fault_call, call, 0)) return 0;
  char path[2 * PATH_MAX] = "", link[64];
  if (!name || name[0] != '/') {
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, PATH_MAX - 1);
    if (length < 0) return 0;
    path[length] = 0;
  }
  if (name) {
    size_t length = strlen(path);
    snprintf(path + length, sizeof path - length, "%s%s", name[0] == '/' ? "" : "/", name);
  }
  const char *file = relative_path(path);
  if (!file || fnmatch(fault_files, file, 0)) return 0;
  long number = __atomic_add_fetch(&matching_calls, 1, __ATOMIC_SEQ_CST);
  if (number < fault_nth || (number - fault_nth) % fault_step) return 0;
  if (fault_count > 0 && (number - fault_nth) / fault_step >= fault_count) return 0;
  if (fault_delay) {
    delay();
    return 0;
  }
  report(call, file);
  return 1;
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

// Sets errno and returns -1 from the enclosing function.
#define FAIL_IF(condition) \
  if (condition) { errno = fault_errno; return -1; }

static size_t short_length(size_t count) { return count < 3 ? count : count / 3; }

ssize_t pread(int fd, void *buffer, size_t count, off_t offset) {
  if (should_fail("pread", fd, NULL)) {
    FAIL_IF(!fault_short)
    count = short_length(count);
  }
  return REAL(pread)(fd, buffer, count, offset);
}

ssize_t pwrite(int fd, const void *buffer, size_t count, off_t offset) {
  if (should_fail("pwrite", fd, NULL)) {
    FAIL_IF(!fault_short)
    // With O_DIRECT, the kernel writes only complete sectors.
    size_t length = short_length(count);
    if (fcntl(fd, F_GETFL) & O_DIRECT) length = length < 512 ? count : length / 512 * 512;
    count = length;
    if (fault_torn) REAL(pwrite)(fd, buffer, count, offset);
    FAIL_IF(fault_torn)
  }
  return REAL(pwrite)(fd, buffer, count, offset);
}

// Treated as a pwrite of the first buffer. raftlog uses the others only for optional zero fill.
ssize_t pwritev(int fd, const struct iovec *buffers, int count, off_t offset) {
  if (should_fail("pwrite", fd, NULL)) {
    FAIL_IF(!fault_short)
    size_t length = short_length(buffers[0].iov_len) / 512 * 512;
    ssize_t written = REAL(pwrite)(fd, buffers[0].iov_base, length, offset);
    FAIL_IF(fault_torn)
    return written;
  }
  return REAL(pwritev)(fd, buffers, count, offset);
}

int fdatasync(int fd) {
  if (fault_skip) return should_fail("fdatasync", fd, NULL) ? 0 : REAL(fdatasync)(fd);
  FAIL_IF(should_fail("fdatasync", fd, NULL))
  return REAL(fdatasync)(fd);
}

int fsync(int fd) {
  FAIL_IF(should_fail("fsync", fd, NULL))
  return REAL(fsync)(fd);
}

int ftruncate(int fd, off_t length) {
  FAIL_IF(should_fail("ftruncate", fd, NULL))
  return REAL(ftruncate)(fd, length);
}

int fallocate(int fd, int mode, off_t offset, off_t length) {
  FAIL_IF(should_fail("fallocate", fd, NULL))
  return REAL(fallocate)(fd, mode, offset, length);
}

int openat(int fd, const char *name, int flags, ...) {
  mode_t mode = 0;
  if (flags & O_CREAT) {
    va_list arguments;
    va_start(arguments, flags);
    mode = (mode_t)va_arg(arguments, int);
    va_end(arguments);
    FAIL_IF(should_fail("openat", fd, name))
  }
  return REAL(openat)(fd, name, flags, mode);
}

int renameat(int fd, const char *from, int to_fd, const char *to) {
  FAIL_IF(should_fail("renameat", fd, from))
  return REAL(renameat)(fd, from, to_fd, to);
}

int unlinkat(int fd, const char *name, int flags) {
  FAIL_IF(should_fail("unlinkat", fd, name))
  return REAL(unlinkat)(fd, name, flags);
}
