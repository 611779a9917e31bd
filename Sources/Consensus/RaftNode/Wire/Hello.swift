// Hello: the first thing that a node says on a connection, and says again when it has changed.
//
//   offset size
//        0    4  CRC32C of everything behind it
//        4    4  magic "RLHI"
//        8    2  the oldest version of the protocol that it speaks
//       10    2  the newest
//       12    1  0 knows no group, 1 has agreed to found one, 2 belongs to one
//       13    3  zero
//       16    8  id
//       24   16  incarnation
//       40   16  group; zero if there is none
//       56    8  the latest term in which whoever is greeted has spoken to it; 0 if it does not know
//       64    4  b: how many boots follow, 16 at most
//       68 16*b  its last lives, oldest first: counter, random (u64 each)
//             2  a: bytes of its address
//             a  where it is reached, UTF-8; whoever does not know it calls back there
//
// What must always hold: it fits into a small frame, for nothing of a stranger is believed before it was
// read.

package import LogBuffers
package import LogFormat

package struct Hello: Hashable, Sendable {
  static let magic: UInt32 = 0x4948_4C52  // "RLHI"
  private static let fixedBytes = 68
  /// Lives that are told.
  package static let bootsMax = 16
  /// Bytes of the longest one.
  package static let bytesMax = fixedBytes + 16 * bootsMax + 2 + addressBytesMax
  /// A longer address is not told: those who have to know it have it from the configuration.
  private static let addressBytesMax = 512
  /// The versions of the protocol that this program speaks.
  package static let versionsSpoken: ClosedRange<UInt16> = 1...1

  package var versions: ClosedRange<UInt16>
  package var announcement: PeerIdentity
  /// The last lives of the directory, this one last; empty while it belongs to no group.
  package var boots: [Boot]
  /// The latest term in which whoever is greeted has spoken to this node; 0 if it does not know. A
  /// directory that knows only earlier ones has forgotten its vote.
  package var heard: Term
  /// Where it is reached; empty if it does not say.
  package var address: String

  package init(
    _ announcement: PeerIdentity, boots: [Boot] = [], heard: Term = 0, address: String = "",
    versions: ClosedRange<UInt16> = Hello.versionsSpoken
  ) {
    self.announcement = announcement
    self.heard = heard
    self.address = address.utf8.count <= Self.addressBytesMax ? address : ""
    self.boots = boots.suffix(Self.bootsMax)
    self.versions = versions
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: Self.bytesMax)
    writer.u32(0)
    writer.u32(Self.magic)
    writer.u16(versions.lowerBound)
    writer.u16(versions.upperBound)
    writer.u8(announcement.group == nil ? 0 : announcement.isFormed ? 2 : 1)
    writer.fill(0, count: 3)
    writer.u64(announcement.id)
    writer.uid(announcement.incarnation)
    writer.uid(announcement.group ?? UID(high: 0, low: 0))
    writer.u64(heard)
    writer.u32(UInt32(boots.count))
    for boot in boots {
      writer.u64(boot.counter)
      writer.u64(boot.random)
    }
    writer.u16(UInt16(address.utf8.count))
    for byte in address.utf8 { writer.u8(byte) }
    let checksum = writer.crc32c(4..<writer.count)
    writer.replace(at: 0, with: checksum)
    return writer.finish()
  }

  package init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    let checksum = try reader.u32()
    guard try reader.u32() == Self.magic else {
      throw FormatError(.badMagic, "whoever speaks there is no node", at: 4)
    }
    guard CRC32C.checksum(bytes.extracting(4..<bytes.byteCount)) == checksum else {
      throw FormatError(.badChecksum, "the greeting's checksum is wrong")
    }
    let (oldest, newest) = (try reader.u16(), try reader.u16())
    let standing = try reader.u8()
    try reader.skip(3)
    let id = try reader.u64()
    let incarnation = try reader.uid()
    let group = try reader.uid()
    heard = try reader.counter()
    let count = Int(try reader.u32())
    guard oldest <= newest, standing <= 2, count <= Self.bootsMax
    else { throw FormatError(.inconsistent, "a greeting that contradicts itself", at: 8) }
    versions = oldest...newest
    announcement = PeerIdentity(
      id: id, incarnation: incarnation, group: standing == 0 ? nil : group, isFormed: standing == 2)
    boots = []
    for _ in 0..<count {
      boots.append(Boot(counter: try reader.counter(), random: try reader.u64()))
    }
    let length = Int(try reader.u16())
    let text = Bytes(copying: try reader.span(length))
    guard reader.remaining == 0, length <= Self.addressBytesMax,
      let address = String(validating: text.array, as: UTF8.self)
    else { throw FormatError(.inconsistent, "a greeting from no address", at: reader.offset) }
    self.address = address
  }
}
