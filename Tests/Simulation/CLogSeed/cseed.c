#include "CLogSeed.h"

#include <signal.h>
#include <string.h>
#include <unistd.h>

static _Thread_local volatile uint64_t current_seed;
static struct sigaction previous[2];

static void report_seed(int number) {
  char message[] = "trapped while running seed                     \n";
  const size_t seed_offset = sizeof "trapped while running seed " - 1;
  // Format the seed by hand, because a signal handler may only call async-signal-safe functions.
  char digits[20];
  int count = 0;
  uint64_t rest = current_seed;
  do {
    digits[count++] = (char)('0' + rest % 10);
    rest /= 10;
  } while (rest > 0);
  for (int i = 0; i < count; i++) message[seed_offset + i] = digits[count - 1 - i];
  (void)!write(STDERR_FILENO, message, sizeof message - 1);
  // Restore the previous handler. It runs when the faulting instruction is retried on return.
  sigaction(number, &previous[number == SIGILL ? 0 : 1], NULL);
}

void raftlog_report_seed_on_trap(void) {
  struct sigaction action;
  memset(&action, 0, sizeof action);
  action.sa_handler = report_seed;
  sigemptyset(&action.sa_mask);
  sigaction(SIGILL, &action, &previous[0]);
  sigaction(SIGTRAP, &action, &previous[1]);
}

void raftlog_set_current_seed(uint64_t seed) { current_seed = seed; }
