package import LogBuffers
import RESPCodec
import RESPKeyspace
package import RaftLog

/// Appends lines of text to a stream, as a client would with `XADD stdin * line TEXT`. The node
/// needs no client port.
package struct LineAppender: Sendable {
  package enum Outcome: Sendable {
    /// The line is committed, with this record ID.
    case appended(id: String)
    /// The line may or may not have been appended.
    case unknown
    /// The line was not appended. The message is the error reply.
    case rejected(message: String)
  }

  /// The length of the longest line, which leaves room for the command in a request of 4 MiB.
  package static let lineBytesMax = (4 << 20) - 1024

  private let node: ReplicatedStateMachine<KeyspaceMachine>
  private let usage: KeyspaceUsage

  package init(
    _ node: ReplicatedStateMachine<KeyspaceMachine>, usage: KeyspaceUsage
  ) {
    (self.node, self.usage) = (node, usage)
  }

  /// Proposes as many of the first `lines` as fit into one entry, and returns their outcomes.
  ///
  /// - Throws: An error of a proposal that had no effect, so that a retry is safe.
  package func append(_ lines: ArraySlice<Bytes>) async throws(ReplicatedLogError) -> [Outcome] {
    let command = ["XADD", "stdin", "*", "line"].map { Array($0.utf8) }
    var batch = RequestBatch()
    for line in lines {
      let arguments = command + [line.array]
      guard batch.hasCapacity(for: arguments) else { break }
      batch.add(arguments, isWrite: true)
    }
    let count = batch.requests.count
    if let limit = node.stateBytesMax, usage.bytes > min(limit, usage.bytesMax) {
      return Array(repeating: .rejected(message: CommandError.outOfMemory.message), count: count)
    }
    let entry = batch.encodeEntry()
    var options = ProposalOptions()
    if entry.count > node.configuration.options.engine.proposalBatchBytesMax {
      options.spaceUse = .records
    }
    let result = await withCheckedContinuation { continuation in
      node.perform(payload: entry, options: options) { continuation.resume(returning: $0) }
    }
    switch result {
    case .success(let output): return output.replies.map { Outcome($0.reply) }
    case .failure(let error) where error.mayHaveTakenEffect:
      return Array(repeating: .unknown, count: count)
    case .failure(let error) where error.code == .tooLarge:
      return count > 1 ? try await append(lines.prefix(1)) : [.rejected(message: "ERR \(error)")]
    case .failure(let error): throw error
    }
  }
}

extension LineAppender.Outcome {
  fileprivate init(_ reply: Reply) {
    switch reply {
    case .bulk(let id): self = .appended(id: String(decoding: id, as: UTF8.self))
    case .error(let message): self = .rejected(message: message)
    default: self = .unknown
    }
  }
}
