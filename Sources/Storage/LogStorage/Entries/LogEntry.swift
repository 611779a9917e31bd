public import LogBuffers
public import LogFormat

/// An application's entry in a log, with its payload decoded by a `LogCodec`.
public struct LogEntry<Value: Sendable>: Sendable {
  /// The entry's index. In a replicated log, Raft's internal entries leave gaps between indices.
  public let index: LogIndex
  /// The Raft term in which the entry was appended.
  public let term: Term
  /// The time at which the entry was appended, which is the same on every replica.
  public let time: LogTime
  /// The value that the application appended.
  public let value: Value

  /// Creates an entry, for example to test a consumer without a log.
  public init(index: LogIndex, term: Term, time: LogTime = .epoch, value: Value) {
    self.index = index
    self.term = term
    self.time = time
    self.value = value
  }
}

extension LogEntry {
  /// Decodes an entry of a standalone log.
  init(_ entry: Entry, codec: LogCodec<Value>) throws(LogError) {
    do {
      self.init(
        index: entry.index, term: entry.term, time: entry.time,
        value: try codec.decode(entry.payload))
    } catch {
      throw LogError(codec: error, "cannot decode entry \(entry.index)", index: entry.index)
    }
  }
}

extension LogEntry<Bytes> {
  /// The bytes that the application appended. This is another name for `value`.
  public var payload: Bytes { value }
}

extension LogEntry: Equatable where Value: Equatable {}
