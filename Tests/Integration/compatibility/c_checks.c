// Checks the C targets without Swift, so that they can run in an emulator. Prints the number of the
// selected CRC32C implementation.
#define _GNU_SOURCE
#undef NDEBUG
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "CLogCRC32C.h"
#include "CLogPOSIX.h"

static uint32_t bitwise_crc(uint32_t crc, const uint8_t *bytes, size_t count) {
  crc = ~crc;
  for (size_t i = 0; i < count; i++) {
    crc ^= bytes[i];
    for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (crc & 1 ? 0x82F63B78 : 0);
  }
  return ~crc;
}

static void check_checksums(void) {
  assert(raftlog_crc32c_extend(0, "123456789", 9) == 0xE3069283);
  // A read beyond the input hits the protected half.
  const size_t size = 1 << 20;
  uint8_t *bytes = mmap(NULL, 2 * size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  assert(bytes != MAP_FAILED && mprotect(bytes + size, size, PROT_NONE) == 0);
  for (size_t i = 0; i < size; i++) bytes[i] = (uint8_t)rand();
  for (size_t count = 0; count < size - 8; count += count < 2000 ? 1 : count / 7) {
    for (size_t gap = 0; gap < 8; gap += 3) {
      const uint8_t *start = bytes + size - count - gap;
      uint32_t seed = (uint32_t)rand(), expected = bitwise_crc(seed, start, count);
      for (int kind = 0; kind <= raftlog_crc32c_implementation_arm64; kind++) {
        if (!raftlog_crc32c_available(kind)) continue;
        assert(raftlog_crc32c_extend_with(kind, seed, start, count) == expected);
      }
    }
  }
}

static void *wake(void *word) {
  usleep(10000);
  __atomic_store_n((uint32_t *)word, 1, __ATOMIC_SEQ_CST);
  raftlog_wake_all(word);
  return NULL;
}

static void check_system_calls(void) {
  // The value differs between the architectures.
  assert(raftlog_o_direct() == O_DIRECT);
  int first = open("file", O_CREAT | O_RDWR, 0600), second = open("file", O_RDWR);
  assert(raftlog_fallocate(first, 4096, 8192) == 0 && lseek(first, 0, SEEK_END) == 12288);
  assert(raftlog_is_locked(second) == 0 && raftlog_try_lock(first) == 0);
  assert(raftlog_is_locked(second) == 1 && raftlog_try_lock(second) == -1 && errno == EAGAIN);
  assert(raftlog_free_bytes(".", -1) > 0 && raftlog_free_bytes(".", -1) < UINT64_MAX);
  uint32_t word = 0;
  raftlog_thread thread;
  assert(raftlog_thread_create(&thread, wake, &word) == 0);
  while (__atomic_load_n(&word, __ATOMIC_SEQ_CST) == 0) raftlog_wait_while(&word, 0, UINT64_MAX);
  raftlog_thread_join(thread);
}

int main(void) {
  check_checksums();
  check_system_calls();
  printf("%d\n", raftlog_crc32c_selected());
}
