#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "CLogDispatchFix.h"

#ifdef __linux__
#include <fcntl.h>
#include <fnmatch.h>
#include <stdarg.h>

// The C library's headers may define `open` as an inline function.
int raftlog_open(const char *path, int flags, ...) __asm__("open");

int raftlog_open(const char *path, int flags, ...) {
  va_list arguments;
  va_start(arguments, flags);
  mode_t mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(arguments, mode_t) : 0;
  va_end(arguments);
  int is_monitor =
      flags == (O_RDONLY | O_NONBLOCK) && fnmatch("/proc/[1-9]*/stat", path, FNM_PATHNAME) == 0;
  int fd = openat(AT_FDCWD, path, flags, mode);
  // libdispatch compares the result with -1, and ignores a failed read from an invalid descriptor.
  return fd == -1 && is_monitor ? -2 : fd;
}
#endif
