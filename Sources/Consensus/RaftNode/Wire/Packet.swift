package import LogBuffers
package import LogFormat
package import Raft

/// A Raft message together with its attached batches or file chunk.
///
/// Batches are sent in their on-disk encoding, and the receiver derives the entry metadata from
/// them. Every byte is covered by a checksum, and every length is checked before memory is
/// allocated.
///
/// Integers are little-endian, and are u64 unless noted otherwise. Times are in nanoseconds.
///
///     offset size
///          0    4  CRC32C of bytes 4 ..< 40 + n
///          4    1  version: 7
///          5    1  kind (see below)
///          6    2  reserved, zero
///          8    8  sender ID
///         16    8  recipient ID
///         24    8  sender's term
///         32    4  n: length of the fields
///         36    4  length of the attachment
///         40    n  fields
///     40 + n       attachment
///
///     kind               fields                                                    attachment
///      1 pre-vote        term, last position, voter incarnation, u8 is transfer
///      2 pre-vote reply  term, u8 granted
///      3 vote            same as pre-vote
///      4 vote reply      same as pre-vote reply
///      5 append          previous position, commit index, epoch,                   batches
///                        first contact index, acknowledged position?,
///                        read round, last index or 0,
///                        u32 election timeout in milliseconds, u8 is timed,
///                        if timed: leader's time; time of the log in milliseconds, timeline
///      6 append reply    u8 result, result fields, epoch, read round,
///                        u8 has space report, if so: space report, u8 is timed,
///                        if timed: leader's time, vote lease, write latency,
///                        applied index
///      7 snapshot        snapshot, offset, epoch, first contact index, u32 CRC32C  chunk
///      8 chunk reply     UID, bytes received?, epoch
///      9 timeout now
///     10 read            request ID, boot
///     11 read reply      request ID, boot, index?
///     12 propose         request ID, boot, sequence, fence term?, last index?,     one batch
///                        u8 space use, state bytes
///     13 propose reply   request ID, boot, u8 outcome, two outcome arguments
///     14 repair          first index, last index, partial batch flag
///     15 repair reply    first index, compacted index, term, loss flag             batches
///     16 segment         segment, offset, epoch, first contact index, u32 CRC32C   chunk
///     17 runtime         see `ComparisonMessage` and `HostLink`
///
/// The compound fields are:
///
///     value?    u8 present, then the value (zero if absent)
///     position  term, index
///     space     free, promised, cleaner and step bytes (signed), applied index, u8 is full,
///     report    u8 needs cleaning, u8 counts snapshots
///     boot      counter, random value
///     epoch     index at which the member was added, boot?
///     snapshot  position, boundary position, configuration index, u32 configuration length,
///               configuration, UID, file size, time
///     segment   UID, position before the first entry, last position, file size, u32 digest
package struct Packet: Sendable {
  static let version: UInt8 = 7
  static let headerBytes = 40
  /// The size limit for the fields of a message. The largest field is a configuration.
  static let fieldBytesMax = 2 << 20

  /// Heap storage for the packet's fields. The fields are large and packets are copied often, so a
  /// packet holds only a reference to them.
  private final class Contents: Sendable {
    let envelope: Envelope
    let batches: [Batch]
    let chunk: Bytes
    let clock: ClockReading

    init(_ envelope: Envelope, _ batches: [Batch], _ chunk: Bytes, _ clock: ClockReading) {
      (self.envelope, self.batches, self.chunk, self.clock) = (envelope, batches, chunk, clock)
    }
  }

  private let contents: Contents

  package var envelope: Envelope { contents.envelope }
  /// The contiguous batches that contain the entries of the message.
  ///
  /// In an AppendEntries request or a repair reply, the first and last batch may extend beyond the
  /// message's index range. A forwarded proposal has no log indices yet, so its batch starts at 1.
  package var batches: [Batch] { contents.batches }
  /// The file data of a chunk message. It is empty for other messages.
  package var chunk: Bytes { contents.chunk }
  /// The leader's `LogClock` when it sent an AppendEntries request.
  package var clock: ClockReading { contents.clock }

  package init(
    _ envelope: Envelope, batches: [Batch] = [], chunk: Bytes = Bytes(),
    clock: ClockReading = ClockReading()
  ) {
    contents = Contents(envelope, batches, chunk, clock)
  }
}

/// The wire codes for message kinds.
enum PacketKind: UInt8 {
  case preVote = 1
  case preVoteReply = 2
  case vote = 3
  case voteReply = 4
  case append = 5
  case appendReply = 6
  case snapshot = 7
  case chunkReply = 8
  case timeoutNow = 9
  case read = 10
  case readReply = 11
  case propose = 12
  case proposeReply = 13
  case repair = 14
  case repairReply = 15
  case segment = 16
  case runtime = 17
}

/// The wire codes for the outcome of a forwarded proposal.
enum OutcomeKind: UInt8 {
  case done = 1
  case unknown = 2
  case notLeader = 3
  case overloaded = 4
  case fenced = 5
  case transferring = 6
  case malformed = 7
  case noSpace = 8
  case unexpectedIndex = 9
  case reclaimingSpace = 10
  case tooLargeForDisk = 11
}

/// The wire codes for the result of an AppendEntries request.
enum AppendResultKind: UInt8 {
  case matched = 1
  case rejected = 2
  case bootMismatch = 3
  case staleTerm = 4
  case busy = 5
  case entryLost = 6
}
