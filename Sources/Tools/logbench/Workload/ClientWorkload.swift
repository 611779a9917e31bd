// ClientWorkload: clients that want random things of nodes that come and go.
//
// What must always hold: what may have been done is in the history as that, and nothing is asked for twice.

import NIOCore
import RESPCodec
import RaftClusterTools
import RaftSimulation
import Synchronization

final class ClientWorkload: Sendable {
  typealias Address = (host: String, port: Int)

  private let name: String
  private let addresses: [Address]
  private let isOver = Atomic(false)
  private let start = ContinuousClock.now

  /// Keys that all clients share: few, so that they get in each other's way.
  private static let keys = 5
  /// After that a node counts as dead; what it was asked may have been done.
  private static let patience = TimeAmount.seconds(5)

  init(name: String, addresses: [Address]) {
    self.name = name
    self.addresses = addresses
  }

  func stop() { isOver.store(true, ordering: .relaxed) }

  func run(clients: Int) async -> ClientRecord {
    await withTaskGroup { group in
      for number in 0..<clients { group.addTask { await self.run(client: number) } }
      var all = ClientRecord()
      for await record in group { all.add(record) }
      return all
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

  // MARK: A client

  private func run(client number: Int) async -> ClientRecord {
    var record = ClientRecord()
    var random = SystemRandomNumberGenerator()
    var turn = number
    var client: RESPClient?
    // The first one goes on until something was done: a history of nothing proves nothing.
    while !isOver.load(ordering: .relaxed)
      || (number == 0 && (record.appended.isEmpty || record.operations.isEmpty))
    {
      if client == nil {
        turn += 1
        client = await connect(addresses[turn % addresses.count])
        // Nobody is there: not at once again.
        if client == nil { try? await Task.sleep(for: .milliseconds(10)) }
      }
      guard let open = client else { continue }
      let isWell =
        Int.random(in: 0..<8, using: &random) == 0
        ? await append(as: number, on: open, &record)
        : await operate(on: open, &record, &random)
      if !isWell || Int.random(in: 0..<100, using: &random) == 0 {
        await open.close()
        client = nil
      }
    }
    await client?.close()
    return record
  }

  /// One operation on a key.
  ///
  /// - Returns: false if the node is of no use any more.
  private func operate(
    on client: RESPClient, _ record: inout ClientRecord, _ random: inout some RandomNumberGenerator
  ) async -> Bool {
    let key = "\(name):\(Int.random(in: 0..<Self.keys, using: &random))"
    // Nobody writes the same twice, so that it is known whose write was read.
    let value = UInt64.random(in: 0..<1 << 60, using: &random)
    let input: RegisterModel.Input
    let words: [String]
    switch Int.random(in: 0..<10, using: &random) {
    case 0..<4: (input, words) = (.read, ["GET", key])
    case 4..<6: (input, words) = (.write(value), ["SET", key, "\(value)"])
    case 6..<8: (input, words) = (.exchange(value), ["GETSET", key, "\(value)"])
    default: (input, words) = (.increment, ["INCR", key])
    }
    let begin = now
    switch await ask(client, words) {
    case .reply(let reply):
      guard let output = RegisterModel.Output(reply) else {
        record.faults.append("\(words.joined(separator: " ")) was answered with \(reply)")
        return false
      }
      record.operations.append(.init(key: key, input, from: begin, to: now, output))
      return true
    case .unknown:
      if input != .read { record.operations.append(.init(key: key, input, from: begin)) }
      return false
    case .notDone: return false
    }
  }

  private func append(
    as number: Int, on client: RESPClient, _ record: inout ClientRecord
  ) async -> Bool {
    record.appends += 1
    let entry = "\(number).\(record.appends)"
    switch await ask(client, ["XADD", "\(name):all", "*", "entry", entry]) {
    case .reply(.bulk):
      record.appended.append(entry)
      return true
    case .reply(let reply):
      record.faults.append("XADD was answered with \(reply)")
      return false
    case .unknown, .notDone: return false
    }
  }

  private enum Answer {
    case reply(Reply)
    case unknown
    case notDone
  }

  private func ask(_ client: RESPClient, _ words: [String]) async -> Answer {
    do throws(ClientError) {
      let reply = try await client.send(words)
      guard case .error(let text) = reply else { return .reply(reply) }
      if text.hasPrefix("UNKNOWNOUTCOME") { return .unknown }
      return text.hasPrefix("CLUSTERDOWN") || text.hasPrefix("OVERLOADED")
        ? .notDone : .reply(reply)
    } catch {
      return error.wasSent ? .unknown : .notDone
    }
  }

  // MARK: The end

  /// What each node has once it answers: the stream, and the keys.
  func look(
    at addresses: [Address]
  ) async -> (streams: [[String]], keys: [ClientRecord.Operation]) {
    var streams: [[String]] = []
    var operations: [ClientRecord.Operation] = []
    for address in addresses {
      while true {
        if let client = await connect(address) {
          let seen = await look(through: client)
          await client.close()
          if let seen {
            streams.append(seen.stream)
            operations += seen.keys
            break
          }
        }
        try? await Task.sleep(for: .milliseconds(10))
      }
    }
    return (streams, operations)
  }

  /// - Returns: nil unless the node has answered everything.
  private func look(
    through client: RESPClient
  ) async -> (stream: [String], keys: [ClientRecord.Operation])? {
    guard
      case .reply(.array(let entries)) = await ask(client, ["XRANGE", "\(name):all", "-", "+"])
    else { return nil }
    var operations: [ClientRecord.Operation] = []
    for number in 0..<Self.keys {
      let (key, begin) = ("\(name):\(number)", now)
      guard case .reply(let reply) = await ask(client, ["GET", key]),
        let output = RegisterModel.Output(reply)
      else { return nil }
      operations.append(.init(key: key, .read, from: begin, to: now, output))
    }
    return (entries.map(\.entry), operations)
  }
}

extension RegisterModel.Output {
  /// What a node said about a key.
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
  /// The only value of an entry of a stream.
  fileprivate var entry: String {
    guard case .array(let parts) = self, parts.count == 2, case .array(let fields) = parts[1],
      fields.count == 2, case .bulk(let value) = fields[1]
    else { return "\(self)" }
    return String(decoding: value, as: UTF8.self)
  }
}
