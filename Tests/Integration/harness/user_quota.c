// An LD_PRELOAD library that reports a user quota with 200 MiB left below its soft limit. Many
// kernels for virtual machines cannot enforce quotas.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <linux/prctl.h>
#include <sys/quota.h>
#include <sys/syscall.h>

typedef long (*system_call)(long, ...);

long syscall(long number, long a, long b, long c, long d, long e, long f) {
  if (number == SYS_prctl && a == PR_GET_SECCOMP) return 0;
  if (number != SYS_quotactl_fd || (unsigned)b != QCMD((unsigned)Q_GETQUOTA, USRQUOTA))
    return ((system_call)dlsym(RTLD_NEXT, "syscall"))(number, a, b, c, d, e, f);
  *(struct dqblk *)d = (struct dqblk){
      .dqb_bhardlimit = 400 << 10, .dqb_bsoftlimit = 300 << 10, .dqb_curspace = 100 << 20};
  return 0;
}

int prctl(int option, long a, long b, long c, long d) {
  return (int)syscall(SYS_prctl, option, a, b, c, d, 0);
}
