package import LogBuffers
package import LogFormat
import RaftSessions

/// Counts the contents of a keyspace snapshot without keeping its values in memory.
package struct KeyspaceSummary {
  package private(set) var stringCount = 0
  package private(set) var sessionCount = 0
  package private(set) var streams: [[UInt8]: (entryCount: Int, lastID: StreamID)] = [:]

  package init() {}

  package var keyCount: Int { stringCount + streams.count }

  /// Adds the next record of the snapshot. A stream may continue over several records.
  package mutating func add(_ record: Bytes) throws(FormatError) {
    guard record.first != Keyspace.continuationVersion else { return }
    var part = Keyspace()
    try part.restoreRecord(record.span)
    sessionCount += part.sessions.count
    for (key, value) in part.keysAndValues {
      switch value {
      case .string: stringCount += 1
      case .stream(let stream):
        streams[key] = ((streams[key]?.entryCount ?? 0) + stream.count, stream.lastID)
      }
    }
  }
}
