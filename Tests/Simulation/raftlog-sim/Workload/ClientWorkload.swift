import NIOCore
import RESPCodec
import RaftClusterTools
import RaftSimulation
import RaftTransport
import Synchronization

/// Runs clients that send random commands to nodes that may fail at any time.
///
/// Writes are never retried. A write that may have taken effect is recorded with an unknown
/// outcome.
final class ClientWorkload: Sendable {
  typealias Address = (host: String, port: Int)

  private let keyPrefix: String
  private let addresses: [Address]
  private let tls: ClientTLS?
  /// The time to wait for a reply. A request that times out has an unknown outcome.
  private let requestTimeout: TimeAmount
  /// The longest random pause between the requests of a client.
  private let pauseMax: Duration?
  private let isStopped = Atomic(false)
  private let start = ContinuousClock.now

  /// The number of keys shared by all clients. It is small so that operations conflict often.
  private static let keyCount = 5
  /// The errors which promise that a command had no effect.
  private static let rejections = ["CLUSTERDOWN", "OVERLOADED", "MISCONF", "OOM"]

  init(
    keyPrefix: String, addresses: [Address], tls: ClientTLS?, requestTimeout: Duration,
    pauseMax: Duration?
  ) {
    self.keyPrefix = keyPrefix
    self.addresses = addresses
    self.tls = tls
    self.requestTimeout = TimeAmount(requestTimeout)
    self.pauseMax = pauseMax
  }

  func stop() { isStopped.store(true, ordering: .relaxed) }

  func run(clients: Int) async -> ClientHistory {
    await withTaskGroup { group in
      for number in 0..<clients { group.addTask { await self.run(client: number) } }
      var merged = ClientHistory()
      for await history in group { merged.merge(history) }
      return merged
    }
  }

  private var now: UInt64 {
    let (seconds, attoseconds) = (ContinuousClock.now - start).components
    return UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds / 1_000_000_000)
  }

  private func connect(_ address: Address) async -> RESPClient? {
    try? await RESPClient.connect(
      host: address.host, port: address.port, timeout: requestTimeout, tls: tls)
  }

  // MARK: Client loop

  private func run(client number: Int) async -> ClientHistory {
    var history = ClientHistory()
    var random = SystemRandomNumberGenerator()
    var addressIndex = number
    var client: RESPClient?
    // An empty history passes trivially, so client 0 keeps running until it has recorded both an
    // append and a key operation.
    while !isStopped.load(ordering: .relaxed)
      || (number == 0 && (history.acknowledgedEntries.isEmpty || history.operations.isEmpty))
    {
      if client == nil {
        addressIndex += 1
        client = await connect(addresses[addressIndex % addresses.count])
        // Back off after a failed connection attempt.
        if client == nil { try? await Task.sleep(for: .milliseconds(10)) }
      }
      guard let connection = client else { continue }
      let succeeded =
        Int.random(in: 0..<8, using: &random) == 0
        ? await append(as: number, on: connection, &history)
        : await runKeyOperation(on: connection, &history, &random)
      if !succeeded || Int.random(in: 0..<100, using: &random) == 0 {
        await connection.close()
        client = nil
      }
      if let pauseMax { try? await Task.sleep(for: pauseMax * Double.random(in: 0...1)) }
    }
    await client?.close()
    return history
  }

  /// Runs a random operation on a random key and records it.
  ///
  /// - Returns: `false` if the client should switch to another node.
  private func runKeyOperation(
    on client: RESPClient, _ history: inout ClientHistory,
    _ random: inout some RandomNumberGenerator
  ) async -> Bool {
    let key = "\(keyPrefix):\(Int.random(in: 0..<Self.keyCount, using: &random))"
    // Values are effectively unique, so each read identifies the write that it observed.
    let value = UInt64.random(in: 0..<1 << 60, using: &random)
    let input: RegisterModel.Input
    let command: [String]
    switch Int.random(in: 0..<10, using: &random) {
    case 0..<4: (input, command) = (.read, ["GET", key])
    case 4..<6: (input, command) = (.write(value), ["SET", key, "\(value)"])
    case 6..<8: (input, command) = (.exchange(value), ["GETSET", key, "\(value)"])
    default: (input, command) = (.increment, ["INCR", key])
    }
    let startTime = now
    switch await send(client, command) {
    case .reply(let reply):
      guard let output = RegisterModel.Output(reply) else {
        history.unexpectedReplies.append(
          "unexpected reply to \(command.joined(separator: " ")): \(reply)")
        return false
      }
      history.operations.append(.init(key: key, input, from: startTime, to: now, output))
      return true
    case .unknown:
      if input != .read { history.operations.append(.init(key: key, input, from: startTime)) }
      return false
    case .notExecuted: return false
    }
  }

  private func append(
    as number: Int, on client: RESPClient, _ history: inout ClientHistory
  ) async -> Bool {
    history.appendAttempts += 1
    let entry = "\(number).\(history.appendAttempts)"
    switch await send(client, ["XADD", "\(keyPrefix):all", "*", "entry", entry]) {
    case .reply(.bulk):
      history.acknowledgedEntries.append(entry)
      return true
    case .reply(let reply):
      history.unexpectedReplies.append("unexpected reply to XADD: \(reply)")
      return false
    case .unknown, .notExecuted: return false
    }
  }

  private enum RequestResult {
    case reply(Reply)
    case unknown
    case notExecuted
  }

  private func send(_ client: RESPClient, _ command: [String]) async -> RequestResult {
    do throws(ClientError) {
      let reply = try await client.send(command)
      guard case .error(let text) = reply else { return .reply(reply) }
      if text.hasPrefix("UNKNOWNOUTCOME") { return .unknown }
      return Self.rejections.contains { text.hasPrefix($0) } ? .notExecuted : .reply(reply)
    } catch {
      return error.wasSent ? .unknown : .notExecuted
    }
  }

  // MARK: Final state

  /// Reads the stream and all keys from each node, retrying until every node has replied.
  func readFinalState(
    from addresses: [Address]
  ) async -> (streams: [[String]], keys: [ClientHistory.Operation]) {
    var streams: [[String]] = []
    var operations: [ClientHistory.Operation] = []
    for address in addresses {
      while true {
        if let client = await connect(address) {
          let state = await readState(using: client)
          await client.close()
          if let state {
            streams.append(state.stream)
            operations += state.keys
            break
          }
        }
        try? await Task.sleep(for: .milliseconds(10))
      }
    }
    return (streams, operations)
  }

  /// Reads the stream and all keys from one node. Returns `nil` if any read fails.
  private func readState(
    using client: RESPClient
  ) async -> (stream: [String], keys: [ClientHistory.Operation])? {
    guard
      case .reply(.array(let entries)) = await send(
        client, ["XRANGE", "\(keyPrefix):all", "-", "+"])
    else { return nil }
    var operations: [ClientHistory.Operation] = []
    for number in 0..<Self.keyCount {
      let (key, startTime) = ("\(keyPrefix):\(number)", now)
      guard case .reply(let reply) = await send(client, ["GET", key]),
        let output = RegisterModel.Output(reply)
      else { return nil }
      operations.append(.init(key: key, .read, from: startTime, to: now, output))
    }
    return (entries.map(\.streamEntryValue), operations)
  }
}

extension RegisterModel.Output {
  /// Converts the reply to a key command. Returns `nil` for an unexpected reply.
  fileprivate init?(_ reply: Reply) {
    switch reply {
    case .null: self = .value(nil)
    case .simple("OK"): self = .written
    case .integer(let value): self = .value(UInt64(value))
    case .bulk(let text): self = .value(Int64(decimal: text).map(UInt64.init))
    default: return nil
    }
  }
}

extension Reply {
  /// The value of a single-field stream entry, or the reply's description if it is malformed.
  fileprivate var streamEntryValue: String {
    guard case .array(let parts) = self, parts.count == 2, case .array(let fields) = parts[1],
      fields.count == 2, case .bulk(let value) = fields[1]
    else { return "\(self)" }
    return String(decoding: value, as: UTF8.self)
  }
}
