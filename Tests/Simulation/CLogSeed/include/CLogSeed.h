// Reports the seed of a simulation that traps.
#ifndef RAFTLOG_CSEED_H
#define RAFTLOG_CSEED_H

#include <stdint.h>

/// Installs signal handlers that print the current thread's simulation seed to standard error on a
/// trap, so that a failed assertion can be reproduced. The trap then proceeds as usual.
void raftlog_report_seed_on_trap(void);

/// Sets the simulation seed to report if the calling thread traps.
void raftlog_set_current_seed(uint64_t seed);

#endif
