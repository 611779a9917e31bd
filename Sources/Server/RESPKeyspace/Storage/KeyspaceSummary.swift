package import LogBuffers
import LogFormat

/// Counts the contents of a keyspace snapshot without keeping its strings in memory.
package struct KeyspaceSummary {
  package private(set) var stringCount = 0
  package private(set) var sessionCount = 0
  package private(set) var streams: [[UInt8]: (entryCount: Int, lastID: StreamID)] = [:]

  package var keyCount: Int { stringCount + streams.count }

  /// Reads the records that `next` returns.
  ///
  /// - Throws: The error of `next`, or `FormatError` if the records are not those of a keyspace.
  package init(reading next: () throws -> Bytes?) throws {
    var decoder = KeyspaceDecoder(keepsStrings: false)
    while let record = try next() { try decoder.add(record.span) }
    // An application's snapshot can be empty, but the server's never is.
    guard decoder.hasHeader else { throw FormatError(.inconsistent, "not a keyspace: no header") }
    let keyspace = try decoder.finish()
    (stringCount, sessionCount) = (decoder.stringCount, keyspace.sessions.count)
    for (_, key) in keyspace.streamKeys.elements {
      guard case .stream(let stream)? = keyspace.storedItem(key)?.value else { continue }
      streams[key] = (stream.records.count, stream.lastID)
    }
  }
}
