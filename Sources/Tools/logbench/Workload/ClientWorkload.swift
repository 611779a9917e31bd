import NIOCore
import RESPCodec
import RaftClusterTools
import RaftSimulation
import Synchronization

/// Runs clients that send random commands to nodes that may fail at any time.
///
/// Writes are never retried. A write that may have taken effect is recorded with an unknown
/// outcome.
final class ClientWorkload: Sendable {
  typealias Address = (host: String, port: Int)

  private let name: String
  private let addresses: [Address]
  private let isOver = Atomic(false)
  private let start = ContinuousClock.now

  /// The number of keys shared by all clients. It is small so that operations conflict often.
  private static let keys = 5
  /// After this timeout the node is assumed to be down, and the request's outcome is unknown.
  private static let patience = TimeAmount.seconds(5)

  init(name: String, addresses: [Address]) {
    self.name = name
    self.addresses = addresses
  }

  func stop() { isOver.store(true, ordering: .relaxed) }

  func run(clients: Int) async -> ClientRecord {
    await withTaskGroup { group in
      for number in 0..<clients { group.addTask { await self.run(client: number) } }
      var merged = ClientRecord()
      for await history in group { merged.add(history) }
      return merged
    }
  }

  private var now: UInt64 {
    let (seconds, attoseconds) = (ContinuousClock.now - start).components
    return UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds / 1_000_000_000)
  }

  private func connect(_ address: Address) async -> RESPClient? {
    try? await RESPClient.connect(
      host: address.host, port: address.port, patience: Self.patience)
  }

  // MARK: Client loop

  private func run(client number: Int) async -> ClientRecord {
    var history = ClientRecord()
    var random = SystemRandomNumberGenerator()
    var addressIndex = number
    var client: RESPClient?
    // An empty history passes trivially, so client 0 keeps running until it has recorded both an
    // append and a key operation.
    while !isOver.load(ordering: .relaxed)
      || (number == 0 && (history.appended.isEmpty || history.operations.isEmpty))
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
        : await operate(on: connection, &history, &random)
      if !succeeded || Int.random(in: 0..<100, using: &random) == 0 {
        await connection.close()
        client = nil
      }
    }
    await client?.close()
    return history
  }

  /// Runs a random operation on a random key and records it.
  ///
  /// - Returns: `false` if the client should switch to another node.
  private func operate(
    on client: RESPClient, _ history: inout ClientRecord, _ random: inout some RandomNumberGenerator
  ) async -> Bool {
    let key = "\(name):\(Int.random(in: 0..<Self.keys, using: &random))"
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
    switch await ask(client, command) {
    case .reply(let reply):
      guard let output = RegisterModel.Output(reply) else {
        history.faults.append("unexpected reply to \(command.joined(separator: " ")): \(reply)")
        return false
      }
      history.operations.append(.init(key: key, input, from: startTime, to: now, output))
      return true
    case .unknown:
      if input != .read { history.operations.append(.init(key: key, input, from: startTime)) }
      return false
    case .notDone: return false
    }
  }

  private func append(
    as number: Int, on client: RESPClient, _ history: inout ClientRecord
  ) async -> Bool {
    history.appends += 1
    let entry = "\(number).\(history.appends)"
    switch await ask(client, ["XADD", "\(name):all", "*", "entry", entry]) {
    case .reply(.bulk):
      history.appended.append(entry)
      return true
    case .reply(let reply):
      history.faults.append("unexpected reply to XADD: \(reply)")
      return false
    case .unknown, .notDone: return false
    }
  }

  private enum Answer {
    case reply(Reply)
    case unknown
    case notDone
  }

  private func ask(_ client: RESPClient, _ command: [String]) async -> Answer {
    do throws(ClientError) {
      let reply = try await client.send(command)
      guard case .error(let text) = reply else { return .reply(reply) }
      if text.hasPrefix("UNKNOWNOUTCOME") { return .unknown }
      return text.hasPrefix("CLUSTERDOWN") || text.hasPrefix("OVERLOADED")
        ? .notDone : .reply(reply)
    } catch {
      return error.wasSent ? .unknown : .notDone
    }
  }

  // MARK: Final state

  /// Reads the stream and all keys from each node, retrying until every node has replied.
  func look(
    at addresses: [Address]
  ) async -> (streams: [[String]], keys: [ClientRecord.Operation]) {
    var streams: [[String]] = []
    var operations: [ClientRecord.Operation] = []
    for address in addresses {
      while true {
        if let client = await connect(address) {
          let state = await look(through: client)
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
  private func look(
    through client: RESPClient
  ) async -> (stream: [String], keys: [ClientRecord.Operation])? {
    guard
      case .reply(.array(let entries)) = await ask(client, ["XRANGE", "\(name):all", "-", "+"])
    else { return nil }
    var operations: [ClientRecord.Operation] = []
    for number in 0..<Self.keys {
      let (key, startTime) = ("\(name):\(number)", now)
      guard case .reply(let reply) = await ask(client, ["GET", key]),
        let output = RegisterModel.Output(reply)
      else { return nil }
      operations.append(.init(key: key, .read, from: startTime, to: now, output))
    }
    return (entries.map(\.entry), operations)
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
  fileprivate var entry: String {
    guard case .array(let parts) = self, parts.count == 2, case .array(let fields) = parts[1],
      fields.count == 2, case .bulk(let value) = fields[1]
    else { return "\(self)" }
    return String(decoding: value, as: UTF8.self)
  }
}
