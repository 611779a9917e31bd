// Three-way interleaved CRC32C, shared by the hardware implementations.
//
// A CRC instruction has a latency of about three cycles, but the CPU can issue one per cycle. To
// fill the pipeline, the input is split into three streams that are processed in lockstep. Their
// states are then combined by multiplying with powers of x.
//
// Define the following before including this file:
//
//   TARGET                     The function attribute that enables the instructions.
//   crc_word(state, word)      Returns the state after one little-endian word.
//   carryless_product(a, b)    Returns the 63-bit product of two 32-bit values as a uint64_t.
//   STREAMS_MIN_WORDS          The length at which three streams outperform one; at least 4.
//
// The CPU must be little-endian and support unaligned loads. No function reads outside its input.

RAFTLOG_CRC32C_INLINE uint64_t load_word(const uint8_t *bytes) {
    uint64_t word;
    memcpy(&word, bytes, sizeof word);
    return word;
}

// Returns a * b * x^33 mod P.
TARGET RAFTLOG_CRC32C_INLINE uint32_t multiply(uint32_t a, uint32_t b) {
    return crc_word(0, carryless_product(a, b));
}

// Returns the power of x that advances a state over the given number of words, which must be less
// than 4096. To apply the factor, compute its carry-less product with the state, and XOR that
// product into the last of those words before passing the word to crc_word.
TARGET RAFTLOG_CRC32C_INLINE uint32_t shift_factor(size_t words) {
    const struct raftlog_crc32c_powers *powers = &raftlog_crc32c_internal_powers;
    if (words < 64) {
        return powers->words[0][words];
    }
    return multiply(powers->words[0][words & 63], powers->words[1][words >> 6]);
}

// Processes the first `count` bytes of `word` (0 to 7) with one CRC step and no branches.
//
// The bytes are padded with leading zeros, which do not change a zero state. State bits that the
// input does not overlap are shifted down and XORed into the result. The left shift is split in two
// because a shift by 64, for a count of 0, is undefined.
TARGET RAFTLOG_CRC32C_INLINE uint32_t extend_part(uint32_t state, uint64_t word, size_t count) {
    uint64_t mixed = (state ^ word) << (56 - 8 * count) << 8;
    return crc_word(0, mixed) ^ (uint32_t)((uint64_t)state >> (8 * count));
}

// Processes an input shorter than 8 bytes, using overlapping loads to stay in bounds.
TARGET RAFTLOG_CRC32C_INLINE uint32_t extend_short(uint32_t state, const uint8_t *bytes,
                                                   size_t count) {
    uint64_t word;
    if (count >= 4) {
        uint32_t first, last;
        memcpy(&first, bytes, sizeof first);
        memcpy(&last, bytes + count - 4, sizeof last);
        word = first | (uint64_t)last << (8 * count - 32);
    } else if (count > 0) {
        size_t middle = count >> 1;
        word = bytes[0] | (uint64_t)bytes[middle] << (8 * middle) |
               (uint64_t)bytes[count - 1] << (8 * count - 8);
    } else {
        return state;
    }
    return extend_part(state, word, count);
}

// Processes the rest of three streams and returns their combined state. Streams a and b each have
// `common` words left, and c has `c_extra` more (1 to 3). `shifted` is the carry-less product that
// accounts for any input before stream a.
//
// All products are XORed into the last word of c, so the final CRC step also reduces them modulo P.
TARGET RAFTLOG_CRC32C_INLINE uint32_t finish_streams(uint32_t a_state, const uint8_t *a,
                                                     uint32_t b_state, const uint8_t *b,
                                                     uint32_t c_state, const uint8_t *c,
                                                     size_t common, size_t c_extra,
                                                     uint32_t a_shift, uint32_t b_shift,
                                                     uint64_t shifted) {
    for (; common > 0; common--, a += 8, b += 8, c += 8) {
        a_state = crc_word(a_state, load_word(a));
        b_state = crc_word(b_state, load_word(b));
        c_state = crc_word(c_state, load_word(c));
    }
    for (; c_extra > 1; c_extra--, c += 8) {
        c_state = crc_word(c_state, load_word(c));
    }
    shifted ^= carryless_product(a_state, a_shift) ^ carryless_product(b_state, b_shift);
    return crc_word(c_state, load_word(c) ^ shifted);
}

// Processes between 4 and STREAMS_MAX_WORDS words as three streams.
TARGET RAFTLOG_CRC32C_INLINE uint32_t extend_streams(uint32_t state, const uint8_t *bytes,
                                                     size_t words) {
    size_t stride = (words - 1) / 3;
    return finish_streams(state, bytes, 0, bytes + 8 * stride, 0, bytes + 16 * stride, stride,
                          words - 3 * stride, shift_factor(words - stride),
                          shift_factor(words - 2 * stride), 0);
}

// The maximum input length of extend_streams, in words. That function passes about two thirds of
// its input length to shift_factor, whose argument must be less than 4096.
#define STREAMS_MAX_WORDS ((size_t)6000)

// Processes any number of words.
TARGET RAFTLOG_CRC32C_INLINE uint32_t extend_words(uint32_t state, const uint8_t *bytes,
                                                   size_t words) {
    while (words >= STREAMS_MIN_WORDS) {
        size_t chunk = words < STREAMS_MAX_WORDS ? words : STREAMS_MAX_WORDS;
        state = extend_streams(state, bytes, chunk);
        bytes += 8 * chunk;
        words -= chunk;
    }
    for (; words > 0; words--, bytes += 8) {
        state = crc_word(state, load_word(bytes));
    }
    return state;
}
