package import LogBuffers
package import LogFormat
import RaftNode

/// An entry that the runtime replicates for itself. Applications and log readers never see it.
///
/// It is the payload of an entry of kind `control`, or is carried by a no-op entry; see
/// `ReplicaKind.noopPayload`. The encoding is the number of the case (u8, from 1) and its value.
package enum ControlEntry: Hashable, Sendable {
  /// Changes the retained range or the retention policy of a plain log.
  case retention(RetentionCommand)
  /// Raises the active version. It has no effect unless the version is higher than the active one.
  case version(Int)
  /// Replaces the state with the contents of a snapshot. It has an effect only in entry 1.
  case initialState(Bytes)
  /// Marks the point at which the members that expect this comparison capture their states. It
  /// changes nothing.
  case comparison(id: UInt64)
  /// Records only its own time and epoch.
  case tick
  /// Starts a cluster that a restore or a quorum recovery has created. The value is random.
  case recovery(nonce: UInt64)

  package init(decoding bytes: Bytes) throws(FormatError) {
    var reader = ByteReader(bytes.span)
    switch try reader.u8() {
    case 1: self = .retention(try RetentionCommand(decoding: bytes[1..<bytes.count]))
    case 2: self = .version(try reader.version())
    case 3: self = .initialState(bytes[1..<bytes.count])
    case 4: self = .comparison(id: try reader.u64())
    case 5: self = .tick
    case 6: self = .recovery(nonce: try reader.u64())
    case let type:
      throw FormatError(.unsupported, "unknown control entry \(type); upgrade this node")
    }
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: 32)
    switch self {
    case .retention(let command):
      writer.u8(1)
      writer.bytes(command.encoded.span)
    case .version(let version):
      writer.u8(2)
      writer.version(version)
    case .initialState(let state):
      writer.u8(3)
      writer.bytes(state.span)
    case .comparison(let id):
      writer.u8(4)
      writer.u64(id)
    case .tick: writer.u8(5)
    case .recovery(let nonce):
      writer.u8(6)
      writer.u64(nonce)
    }
    return writer.finish()
  }

  /// The options with which the entry is proposed. Only those that add no state are deletions.
  func options(fence: Term?) -> ProposalOptions {
    let use: SpaceUse =
      switch self {
      // The command that frees space may need the new version.
      case .retention, .comparison, .tick, .version: .deletion
      default: .growth
      }
    return ProposalOptions(fence: fence, kind: .control, spaceUse: use)
  }
}

extension [ControlEntry] {
  /// Decodes the entries that follow the kind in the payload of a no-op entry.
  init(inNoop payload: Bytes) throws(FormatError) {
    self = []
    var reader = ByteReader(payload.span)
    try reader.skip(Swift.min(1, payload.count))
    while reader.remaining > 0 {
      let count = Int(try reader.u32())
      append(try ControlEntry(decoding: Bytes(copying: try reader.span(count))))
    }
  }

  /// The payload of a no-op entry that carries these entries.
  package func noopPayload(of kind: ReplicaKind) -> Bytes {
    var writer = ByteWriter(capacity: 32)
    writer.u8(kind.rawValue)
    for entry in map(\.encoded) {
      writer.u32(UInt32(entry.count))
      writer.bytes(entry.span)
    }
    return writer.finish()
  }
}
