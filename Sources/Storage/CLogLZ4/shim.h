// Imports the block API of liblz4. A batch is one LZ4 block, so the LZ4 frame API is not needed.
#include <lz4.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

// LZ4_compress_default finds shorter matches in inputs below 64 KiB, so small batches would grow when
// the cleaner or a restore merges them. A stream treats all sizes alike.
static inline int raftlog_lz4_compress(const char *source, char *output, int count, int limit) {
  LZ4_stream_t stream;
  LZ4_initStream(&stream, sizeof stream);
  return LZ4_compress_fast_continue(&stream, source, output, count, limit, 1);
}

// Reads the extension of a length, whose first four bits were `nibble`.
static inline size_t raftlog_lz4_length(const uint8_t **next, size_t nibble) {
  size_t length = nibble;
  if (nibble == 15) do length += **next; while (*(*next)++ == 255);
  return length;
}

// The same, but restarts the search every 4 KiB. Otherwise it takes ever larger steps through
// incompressible data, and misses the matches in a batch that was merged behind such data.
//
// The pieces form one block, because the last literals of each join the first sequence of the next.
static inline int raftlog_lz4_compress_pieces(const char *source, char *output, int count,
                                              int limit) {
  enum { piece_bytes = 4096 };
  uint8_t piece[LZ4_COMPRESSBOUND(piece_bytes)];
  LZ4_stream_t stream;
  LZ4_initStream(&stream, sizeof stream);
  size_t written = 0, pending = 0;
  for (int start = 0, size; start < count; start += size) {
    size = count - start < piece_bytes ? count - start : piece_bytes;
    int packed =
        LZ4_compress_fast_continue(&stream, source + start, (char *)piece, size, sizeof piece, 1);
    if (packed <= 0) return 0;
    const uint8_t *next = piece + 1, *last = piece, *end = piece + packed;
    size_t first = raftlog_lz4_length(&next, *last >> 4), trailing = first;
    const uint8_t *rest = next + first;
    while (next + trailing < end) {
      next += trailing + 2;
      raftlog_lz4_length(&next, *last & 15);
      last = next++;
      trailing = raftlog_lz4_length(&next, *last >> 4);
    }
    if (start + size == count) last = end;
    if (last == piece) {
      pending += first;
      continue;
    }
    size_t literals = pending + first, copied = (size_t)(last - rest);
    if (written + 2 + literals / 255 + literals + copied > (size_t)limit) return 0;
    output[written++] = (char)((literals < 15 ? literals : 15) << 4 | (piece[0] & 15));
    for (ptrdiff_t n = (ptrdiff_t)literals - 15; n >= 0; n -= 255)
      output[written++] = (char)(n < 255 ? n : 255);
    memcpy(output + written, source + start - pending, literals);
    memcpy(output + written + literals, rest, copied);
    written += literals + copied;
    pending = trailing;
  }
  return (int)written;
}
