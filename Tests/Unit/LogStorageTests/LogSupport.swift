import LogStorage

/// Returns the `LogError` that `body` throws, or `nil` if it throws no such error.
func logError<Value>(_ body: () async throws -> Value) async -> LogError? {
  do {
    _ = try await body()
    return nil
  } catch {
    return error as? LogError
  }
}

extension LogEntries {
  func values() async throws -> [Value] {
    var values: [Value] = []
    for try await entry in self { values.append(entry.value) }
    return values
  }
}

extension LogOptions {
  /// Options that keep the files of a simulated disk small.
  static var tiny: LogOptions {
    var options = LogOptions()
    options.engine.segmentBytes = 16 << 10
    options.engine.batchBytesMax = 64
    options.engine.reserveBytes = 0
    options.engine.manifestPreallocationBytes = 4 << 10
    return options
  }
}
