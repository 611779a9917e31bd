package import LogBuffers
package import LogFormat

/// The value of `ControlEntry.retention`: the number of the case (u8, from 1), followed by its two
/// values (u64 each). The age is in milliseconds.
package enum RetentionCommand: Hashable, Sendable {
  /// Moves the start of the retained range forward.
  ///
  /// `policyIndex` is the index of the policy that calls for the trim, or 0 for an explicit trim.
  /// The trim is ignored if that policy has been replaced in the meantime.
  case trim(before: LogIndex, policyIndex: LogIndex)
  /// Replaces the policy. A value of 0 means no limit.
  case policy(bytes: UInt64, age: UInt64)
  /// Records that the entries before an index have at least this age, whatever their times.
  case age(before: LogIndex, UInt64)
  /// Releases the internal entries of an empty log. It has no effect on any other.
  case release

  package init(decoding bytes: Bytes) throws(FormatError) {
    var reader = ByteReader(bytes.span)
    switch (try reader.u8(), try reader.u64(), try reader.u64()) {
    case (1, let index, let policy): self = .trim(before: index, policyIndex: policy)
    case (2, let bytes, let age): self = .policy(bytes: bytes, age: age)
    case (3, let index, let age): self = .age(before: index, age)
    case (4, 0, 0): self = .release
    case (let type, _, _):
      throw FormatError(.unsupported, "unknown retention command \(type); upgrade this node")
    }
  }

  package var encoded: Bytes {
    let (type, first, second): (UInt8, UInt64, UInt64) =
      switch self {
      case .trim(let index, let policy): (1, index, policy)
      case .policy(let bytes, let age): (2, bytes, age)
      case .age(let index, let age): (3, index, age)
      case .release: (4, 0, 0)
      }
    var writer = ByteWriter(capacity: 17)
    writer.u8(type)
    writer.u64(first)
    writer.u64(second)
    return writer.finish()
  }
}
