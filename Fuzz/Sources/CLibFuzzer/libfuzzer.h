// Declares the libFuzzer function that the custom mutators call.

#ifndef RAFTLOG_CLIBFUZZER_H
#define RAFTLOG_CLIBFUZZER_H

#include <stddef.h>
#include <stdint.h>

/// Applies libFuzzer's built-in mutations to the first `size` bytes of `data`, in place.
/// `max_size` is the capacity of `data`. Returns the new size.
size_t LLVMFuzzerMutate(uint8_t *data, size_t size, size_t max_size);

#endif
