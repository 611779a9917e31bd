import Foundation
import RaftLog
import ServiceLifecycle

/// A service that handles the lines of standard input. It stands in for a network API.
///
/// A line that starts with a slash is a cluster command. The service passes every other line to
/// a closure.
public struct Console: Service {
  private let node: ClusterNode?
  private let handle: @Sendable (String) async throws -> Void

  public init(_ node: ClusterNode? = nil, handle: @escaping @Sendable (String) async throws -> Void)
  {
    self.node = node
    self.handle = handle
  }

  /// Writes a line to standard output without buffering it.
  public static func write(_ line: String) {
    FileHandle.standardOutput.write(Data("\(line)\n".utf8))
  }

  public func run() async throws {
    let (lines, continuation) = AsyncStream.makeStream(of: String.self)
    // `readLine` blocks, so it needs a thread. The node keeps running at the end of the input.
    Thread.detachNewThread { while let line = readLine() { continuation.yield(line) } }

    for await line in lines.cancelOnGracefulShutdown() {
      do {
        if let node, line.hasPrefix("/") {
          try await administer(node, line)
        } else {
          try await handle(line)
        }
      } catch {
        Console.write("error: \(error)")
      }
    }
  }

  private func administer(_ node: ClusterNode, _ line: String) async throws {
    let words = line.split(separator: " ").map(String.init)
    switch (words[0], words.count, words.dropFirst().first.flatMap { NodeID($0) }) {
    case ("/add", 2, _):
      let new = try parseMember(words[1])
      try await node.add(new.id, at: new.address)
    case ("/replace", 3, let old?):
      let new = try parseMember(words[2])
      try await node.add(new.id, at: new.address, replacing: old)
    case ("/remove", 2, let old?):
      try await node.remove(old)
    case ("/verify", 1, _):
      let result = try await node.verifyReplicas()
      let unanswered = result.unanswered.keys.sorted()
      return Console.write("differing \(result.differing), unanswered \(unanswered)")
    case ("/status", 1, _):
      break
    default:
      return Console.write(
        "error: use /add ID=HOST:PORT, /replace ID ID=HOST:PORT, /remove ID, /verify or /status")
    }
    guard let status = try await node.status() else { return Console.write("status: starting") }
    let voters = status.members.filter(\.suffrage.votes).map(\.id)
    Console.write(
      "status: leader \(status.leader ?? 0), voters \(voters), "
        + "log \(status.compacted + 1)-\(status.last.index)")
  }
}
