import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RESPKeyspace
import Raft
import RaftLogToolSupport
import RaftNode
import RaftRuntime

/// The members and the state in a valid snapshot.
struct SnapshotSummary {
  /// The members, or `nil` for a standalone log.
  private let configuration: Configuration?
  private let stateBytes: Int
  /// The contents, or `nil` if the state is empty or is not a keyspace.
  private let keyspace: KeyspaceSummary?

  /// The number of streams that the text lists.
  private static let streamsMax = 10

  init(_ check: SnapshotCheck, in directory: any StorageDirectory) throws {
    let content = try SnapshotContent(check.name.description, in: directory)
    configuration =
      content.header.configuration.isEmpty
      ? nil : try SnapshotInfo(content.header, bytes: check.bytes).configuration.configuration
    stateBytes = content.state.remaining
    keyspace = stateBytes > 0 && configuration != nil ? try Self.keyspace(in: content) : nil
  }

  /// Returns nil unless the snapshot is that of a server, and every record decodes.
  static func keyspace(in content: SnapshotContent) throws -> KeyspaceSummary? {
    do {
      var state = StateReader(content.state)
      _ = try StateHeader(from: &state, expecting: .server)
      // Skip the idempotency keys, which end with an empty record.
      while let key = try state.readRecord(), !key.isEmpty {}
      let progress = ProgressLine("counting keys")
      let total = state.remaining
      return try KeyspaceSummary {
        progress.show(total - state.remaining, of: total)
        return try state.readRecord()
      }
    } catch is FormatError {
      return nil
    } catch is StateError {
      return nil
    }
  }

  /// The streams, longest first.
  private var streams: [(key: [UInt8], value: (entryCount: Int, lastID: StreamID))] {
    (keyspace?.streams ?? [:]).sorted { a, b in
      a.value.entryCount == b.value.entryCount
        ? a.key.lexicographicallyPrecedes(b.key) : a.value.entryCount > b.value.entryCount
    }
  }

  /// The label and the lines of each field of the text output.
  var fields: [(String, [String])] {
    let members = ("members", configuration?.lines ?? [])
    guard let keyspace else {
      let state = stateBytes == 0 ? "empty" : "\(TextFormat.bytes(stateBytes)) in an unknown format"
      return [members, ("state", [state])]
    }
    var streamLines = streams.prefix(Self.streamsMax).map { key, stream in
      let entries = TextFormat.count(stream.entryCount, "entry", "entries")
      return "\(TextFormat.argument(key)): \(entries), last ID \(stream.lastID)"
    }
    let omitted = keyspace.streams.count - streamLines.count
    if omitted > 0 { streamLines.append("and \(TextFormat.count(omitted)) more") }
    let types =
      TextFormat.count(keyspace.stringCount, "string", "strings") + ", "
      + TextFormat.count(keyspace.streams.count, "stream", "streams")
    return [
      members,
      ("keys", ["\(TextFormat.count(keyspace.keyCount)) (\(types))"]),
      ("streams", streamLines),
      ("sessions", [TextFormat.count(keyspace.sessionCount)]),
    ]
  }

  func write(to json: inout JSONWriter) {
    configuration?.write(to: &json)
    json.field("stateBytes", stateBytes)
    guard let keyspace else { return }
    json.object("keyspace") { json in
      json.field("keys", keyspace.keyCount)
      json.field("strings", keyspace.stringCount)
      json.objects("streams", streams) { json, stream in
        json.field("key", TextFormat.escaped(stream.key))
        json.field("entries", stream.value.entryCount)
        json.field("lastID", stream.value.lastID.description)
      }
      json.field("sessions", keyspace.sessionCount)
    }
  }
}
