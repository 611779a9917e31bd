// An LD_PRELOAD library that adds CLOCK_OFFSET_SECONDS to the wall clock. Other clocks are
// unchanged. Requires Linux. faults.py compiles and configures the library.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long offset;

__attribute__((constructor)) static void configure(void) {
  const char *value = getenv("CLOCK_OFFSET_SECONDS");
  offset = value ? atol(value) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = (int)syscall(SYS_clock_gettime, clock, time);
  if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += offset;
  return result;
}
