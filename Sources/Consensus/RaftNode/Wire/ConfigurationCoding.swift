package import LogBuffers
package import LogFormat
package import Raft

// The encoding of a configuration, as used in `configuration` entries and snapshot headers.
//
//   offset size
//        0    1  version: 1
//        1    1  joint consensus: 0 not joint, 1 automatic exit, 2 explicit exit
//        2    2  number of members
//        4       for each member:
//             8  node ID
//            16  incarnation
//             1  suffrage: 0 learner, 1 voter, 2 incoming, 3 outgoing, 4 demoted, 5 joining
//             8  only if joining: ID of the member that it replaces, or 0
//             2  n: length of the address
//             n  address, UTF-8
//
// The decoder accepts only valid configurations and the empty configuration of a new node.
// Re-encoding a decoded configuration produces the same bytes.
extension Configuration {
  static let version: UInt8 = 1

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: 4 + 64 * members.count)
    encode(to: &writer)
    return writer.finish()
  }

  func encode(to writer: inout ByteWriter) {
    precondition(members.count <= Self.membersMax, "configuration has too many members")
    writer.u8(Self.version)
    writer.u8(joint?.rawValue ?? 0)
    writer.u16(UInt16(members.count))
    for member in members {
      writer.u64(member.id)
      writer.uid(member.incarnation)
      writer.u8(member.suffrage.rawValue)
      if member.suffrage == .joining { writer.u64(member.replaced ?? 0) }
      let address = member.address.utf8
      precondition(address.count <= Self.addressBytesMax, "member address is too long")
      writer.u16(UInt16(address.count))
      for byte in address { writer.u8(byte) }
    }
  }

  /// Decodes a configuration that occupies all of `bytes`.
  package init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    self = try Configuration(from: &reader)
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the configuration", at: reader.offset)
    }
  }

  init(from reader: inout ByteReader) throws(FormatError) {
    let version = try reader.u8()
    guard version == Self.version else {
      throw FormatError(
        .unsupported, "unsupported configuration version \(version)", at: reader.offset)
    }
    let rawJoint = try reader.u8()
    let joint = JointTransition(rawValue: rawJoint)
    let count = Int(try reader.u16())
    guard joint != nil || rawJoint == 0, count <= Self.membersMax else {
      throw FormatError(
        .outOfRange, "invalid configuration header (\(count) members, joint mode \(rawJoint))",
        at: reader.offset)
    }
    var members: [Member] = []
    for _ in 0..<count { members.append(try Member(from: &reader)) }
    guard !members.isEmpty || joint != nil else {
      self.init()
      return
    }
    do {
      try self.init(members, joint: joint)
    } catch {
      throw FormatError(.inconsistent, "invalid configuration: \(error)", at: reader.offset)
    }
  }
}

extension Member {
  fileprivate init(from reader: inout ByteReader) throws(FormatError) {
    let id = try reader.u64()
    let incarnation = try reader.uid()
    let raw = try reader.u8()
    guard let suffrage = Suffrage(rawValue: raw) else {
      throw FormatError(.unsupported, "unknown member suffrage \(raw)", at: reader.offset)
    }
    let replaced = suffrage == .joining ? try reader.u64() : 0
    let length = Int(try reader.u16())
    guard length <= Configuration.addressBytesMax else {
      throw FormatError(
        .outOfRange, "member address has \(length) bytes (limit \(Configuration.addressBytesMax))",
        at: reader.offset)
    }
    let bytes = try reader.span(length)
    guard let address = String(validating: Bytes(copying: bytes).array, as: UTF8.self) else {
      throw FormatError(.inconsistent, "member address is not valid UTF-8", at: reader.offset)
    }
    self.init(
      id: id, incarnation: incarnation, address: address, suffrage: suffrage,
      replacing: replaced > 0 ? replaced : nil)
  }
}
