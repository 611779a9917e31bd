// How far the nodes of a group are, as they say themselves.

import RESPCodec
import RaftClusterTools

extension LocalCluster {
  /// What a node says of its log (RAFT STATUS).
  enum Place: String {
    case applied, durable, last
  }

  func place(_ place: Place, of node: Int) async throws -> UInt64 {
    let client = try await patientClient(of: node)
    let reply = try await client.send(["RAFT", "STATUS"])
    await client.close()
    // In RESP2 a text comes as a string of bytes; there is none before the node belongs to its group.
    guard case .bulk(let text) = reply else { return 0 }
    let lines = String(decoding: text, as: UTF8.self).split(whereSeparator: \.isNewline)
    let line = lines.first { $0.hasPrefix("\(place.rawValue):") }
    return line.flatMap { UInt64($0.drop { $0 != ":" }.dropFirst()) } ?? 0
  }

  /// Returns once a node has so much.
  ///
  /// - Throws: if it does not get there in five minutes.
  func waits(for node: Int, toHave index: UInt64, _ place: Place) async throws {
    let end = ContinuousClock.now + .seconds(300)
    while try await self.place(place, of: node) < index {
      guard ContinuousClock.now < end else {
        throw ChildError(reason: "node \(node) does not get to entry \(index)")
      }
      try await Task.sleep(for: .milliseconds(5))
    }
  }

  func takeSnapshot(on node: Int) async throws {
    let client = try await patientClient(of: node)
    let reply = try await client.send(["RAFT", "SNAPSHOT"])
    await client.close()
    guard case .integer = reply else { throw ChildError(reason: "no snapshot: \(reply)") }
  }
}
