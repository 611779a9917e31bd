import LogFormat
import NIOCore
import RESPCodec
import RaftClusterTools
import RaftLogToolSupport

/// A stream of incompressible records, each of which can be regenerated from its number.
struct GeneratedStream {
  /// An acknowledged record.
  struct Record {
    let number: Int
    let id: String
  }

  let key: String
  let valueBytes: Int

  private static let field = Array("f".utf8)
  private static let batchRecords = 1000
  private static let batchesInFlight = 4

  private func value(_ seed: UInt64) -> [UInt8] {
    var random = SplitMix64(seed: seed)
    return unsafe (0..<valueBytes / 8).map { _ in random.next() }.withUnsafeBytes {
      unsafe Array($0)
    }
  }

  func addCommand(_ seed: UInt64) -> [[UInt8]] {
    [Array("XADD".utf8), Array(key.utf8), Array("*".utf8), Self.field, value(seed)]
  }

  func rangeCommand(from record: Record, count: Int) -> [[UInt8]] {
    ["XRANGE", key, record.id, "+", "COUNT", "\(count)"].map { Array($0.utf8) }
  }

  /// Appends `count` records over one pipelined connection.
  ///
  /// - Returns: About `samples` evenly spaced records, followed by the last record of the stream.
  func append(_ count: Int, port: Int, samples: Int = 1000) throws -> [Record] {
    let spacing = max(1, count / samples)
    return try Self.withClient(port) { client in
      try await withThrowingTaskGroup(of: [Record].self) { group in
        var records: [Record] = []
        for (batch, first) in stride(from: 1, to: count, by: Self.batchRecords).enumerated() {
          if batch >= Self.batchesInFlight { records += try await group.next() ?? [] }
          if batch % 16 == 0 { ProgressLine.show("appending to '\(key)'", first, of: count) }
          let numbers = Array(first..<min(first + Self.batchRecords, count))
          group.addTask { try await append(numbers, client, spacing: spacing) }
        }
        for try await batch in group { records += batch }
        return try await records + append([count], client, spacing: 1)
      }
    }
  }

  /// Appends records and returns those whose number is a multiple of `spacing`.
  ///
  /// The leader can change on a busy host, so failed commands are retried for about 30 seconds. A
  /// retry can append a record twice.
  private func append(_ numbers: [Int], _ client: RESPClient, spacing: Int) async throws -> [Record]
  {
    var (numbers, records, failure) = (numbers, [Record](), Reply.null)
    for _ in 0..<300 {
      let replies = try await client.send(numbers.map { addCommand(UInt64($0)) })
      numbers = zip(numbers, replies).compactMap { number, reply in
        guard case .bulk(let id) = reply else {
          failure = reply
          return number
        }
        if number % spacing == 0 {
          records.append(Record(number: number, id: String(decoding: id, as: UTF8.self)))
        }
        return nil
      }
      if numbers.isEmpty { return records }
      try await Task.sleep(for: .milliseconds(100))
    }
    throw BenchmarkError(reason: "XADD keeps failing: \(failure)")
  }

  /// Checks that the server returns each record unchanged.
  func verify(_ records: [Record], port: Int) throws {
    try Self.withClient(port) { client in
      for record in records {
        let reply = try await client.send([rangeCommand(from: record, count: 1)])[0]
        let fields = Reply.array([.bulk(Self.field), .bulk(value(UInt64(record.number)))])
        guard reply == .array([.array([.bulk(Array(record.id.utf8)), fields])]) else {
          throw BenchmarkError(
            reason: "record \(record.id) of stream '\(key)' is missing or changed; "
              + "the reply was \("\(reply)".prefix(200))")
        }
      }
    }
  }

  /// Returns the stream's length, waiting up to ten minutes for the node to serve reads.
  func length(on node: Int, of cluster: LocalCluster) throws -> Int {
    let deadline = ContinuousClock.now + .seconds(600)
    while true {
      // This throws if a node has exited.
      _ = try blocking { try await cluster.leader() }
      let reply = Result {
        try Self.withClient(cluster.port(of: node)) { try await $0.send(["XLEN", key]) }
      }
      if case .success(.integer(let length)) = reply { return Int(length) }
      guard ContinuousClock.now < deadline else {
        throw BenchmarkError(reason: "node \(node) did not serve XLEN within 600 s: \(reply)")
      }
      Pause.milliseconds(20)
    }
  }

  func limit(toBytes bytes: Int, port: Int) throws {
    let reply = try Self.withClient(port) {
      try await $0.send(["XRETENTION", "SET", key, "MKSTREAM", "MAXBYTES", "\(bytes)"])
    }
    if case .error(let text) = reply { throw BenchmarkError(reason: "XRETENTION failed: \(text)") }
  }

  private static func withClient<Value: Sendable>(
    _ port: Int, _ body: @escaping @Sendable (RESPClient) async throws -> Value
  ) throws -> Value {
    try blocking {
      let client = try await RESPClient.connect(
        host: "127.0.0.1", port: port, timeout: .seconds(120))
      do {
        let value = try await body(client)
        await client.close()
        return value
      } catch {
        await client.close()
        throw error
      }
    }
  }
}
