// Reports the failures of a codec as `ReplicatedLogError`.
extension LogCodec {
  func payload(for value: Value) throws(ReplicatedLogError) -> Bytes {
    do {
      return try encodeEntry(value)
    } catch {
      throw ReplicatedLogError(.codec, "cannot encode \(Value.self) and decode it again: \(error)")
    }
  }

  func value(of payload: Bytes, at index: LogIndex) throws(ReplicatedLogError) -> Value {
    do {
      return try decode(payload)
    } catch {
      throw ReplicatedLogError(
        .codec, "cannot decode entry \(index) as \(Value.self): \(error)", index: index)
    }
  }
}

extension LogCodec where Value: Sendable {
  func entry(_ entry: Entry) throws(ReplicatedLogError) -> LogEntry<Value> {
    LogEntry(
      index: entry.index, term: entry.term, time: entry.time,
      value: try value(of: entry.payload, at: entry.index))
  }
}
