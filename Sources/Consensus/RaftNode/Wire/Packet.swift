// Packet: a message as it travels, with what its sender attaches.
//
//   offset size
//        0    4  CRC32C of bytes 4 ..< 40 + n
//        4    1  version: 1
//        5    1  kind (see below)
//        6    2  zero
//        8    8  from
//       16    8  to
//       24    8  the sender's term
//       32    4  n: bytes of the fields
//       36    4  bytes of the attachment
//       40    n  fields
//   40 + n       attachment
//
//   kind                 fields                                                     attachment
//    1 pre-vote,
//    3 vote              term, last position, voter's incarnation, u8 transfer
//    2 pre-vote reply,
//    4 vote reply        term, u8 granted
//    5 append            previous position, commit, session, contact, position?     batches, one
//                        acknowledged, round, last index or 0                       behind the other
//    6 append reply      u8 result, its fields, session, round, u64 nanoseconds of promise
//    7 snapshot          snapshot, u64 offset, session, contact, u32 CRC32C         the chunk
//    8 chunk reply       uid, u8 of use, u64 received, session
//    9 timeout now
//   10 read              request, boot
//   11 read reply        request, boot, u8 known, index
//   12 propose           request, boot, number, u8 fenced, term                     one batch of the
//                                                                                   entries, from 1 on
//   13 propose reply     request, boot, u8 outcome, two numbers that belong to it
//   14 look up           first, last entry
//   15 look-up reply     first entry that was asked for, last compacted one         batches, one
//                                                                                   behind the other
//   16 segment           segment, u64 offset, session, contact, u32 CRC32C          the chunk
//
//   position: term, index · boot: counter, random · session: added at, u8 known, boot ·
//   position?: u8 known, position · snapshot: position, configuration's index, u32 bytes of the
//   configuration, the configuration, uid, u64 bytes · segment: uid, position before its first entry, of
//   its last, u64 bytes, u32 digest. All numbers u64 where nothing else is said,
//   little-endian.
//
// What must always hold: a batch travels as it lies on the sender's disk, and what is said of its entries
// is read from it; each byte is covered by a checksum; a length is bounded before memory is taken.

package import LogBuffers
package import LogFormat
package import Raft

package struct Packet: Sendable {
  static let version: UInt8 = 1
  static let headerBytes = 40
  /// Bytes of the fields at most: a configuration is the largest of them.
  static let fieldBytesMax = 2 << 20

  /// A packet goes through many hands, and is large.
  private final class Contents: Sendable {
    let envelope: Envelope
    let batches: [Batch]
    let chunk: Bytes

    init(_ envelope: Envelope, _ batches: [Batch], _ chunk: Bytes) {
      (self.envelope, self.batches, self.chunk) = (envelope, batches, chunk)
    }
  }

  private let contents: Contents

  package var envelope: Envelope { contents.envelope }
  /// What holds the entries of an AppendEntries, in order and without a gap. The first may begin before
  /// them, and the last may end behind; the same of entries that were looked up. Of a proposal that is passed on: its
  /// entries, which have no place in the log yet and are counted from 1.
  package var batches: [Batch] { contents.batches }
  /// What a message with a part of a file brings.
  package var chunk: Bytes { contents.chunk }

  package init(_ envelope: Envelope, batches: [Batch] = [], chunk: Bytes = Bytes()) {
    contents = Contents(envelope, batches, chunk)
  }
}

/// The numbers of messages on the wire.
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
  case lookUp = 14
  case lookUpReply = 15
  case segment = 16
}

/// The numbers of what becomes of a proposal that was passed on.
enum OutcomeKind: UInt8 {
  case done = 1
  case unknown = 2
  case notLeader = 3
  case overloaded = 4
  case fenced = 5
  case transferring = 6
  case malformed = 7
  case noSpace = 8
}

/// The numbers of answers to an AppendEntries.
enum AppendResultKind: UInt8 {
  case matched = 1
  case rejected = 2
  case bootMismatch = 3
  case earlierTerm = 4
  case busy = 5
  case lacks = 6
}
