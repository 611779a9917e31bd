import LogFormat
import RESPCodec
import RESPKeyspace
import Raft
import RaftLog

/// A `RAFT` subcommand that inspects or administers the cluster.
///
/// `RAFT SESSION` is handled separately, by `SessionRequest`.
enum RaftCommand {
  case status
  case members
  case leader
  case transfer(NodeID)
  case snapshot
  case scrub
  case verify
  case add(PeerAddress, isLearner: Bool)
  case replace(NodeID, PeerAddress)
  case promote(NodeID)
  case remove(NodeID)

  private static let usage =
    "RAFT SESSION [session number command ...] | STATUS | MEMBERS | LEADER | TRANSFER id "
    + "| SNAPSHOT | SCRUB | VERIFY | ADD id host:port [LEARNER] | REPLACE old new host:port "
    + "| PROMOTE id | REMOVE id"
  /// The number of arguments that each subcommand accepts.
  private static let arities = [
    "status": 0...0, "members": 0...0, "leader": 0...0, "snapshot": 0...0, "scrub": 0...0,
    "verify": 0...0, "transfer": 1...1,
    "add": 2...3, "replace": 3...3, "promote": 1...1, "remove": 1...1,
  ]

  init(_ arguments: inout Arguments) throws(CommandError) {
    let name = arguments.next().lowercasedString
    guard let arity = Self.arities[name] else {
      throw CommandError("ERR unknown subcommand; usage: \(Self.usage)")
    }
    guard arity.contains(arguments.remaining) else { throw .arity("raft|\(name)") }
    switch name {
    case "status": self = .status
    case "members": self = .members
    case "leader": self = .leader
    case "snapshot": self = .snapshot
    case "scrub": self = .scrub
    case "verify": self = .verify
    case "transfer": self = .transfer(try arguments.nextNodeID())
    case "promote": self = .promote(try arguments.nextNodeID())
    case "remove": self = .remove(try arguments.nextNodeID())
    case "replace": self = .replace(try arguments.nextNodeID(), try arguments.nextPeerAddress())
    default:
      self = .add(try arguments.nextPeerAddress(), isLearner: arguments.consumeKeyword("LEARNER"))
    }
    guard arguments.isAtEnd else { throw .syntax }
  }

  func execute(on log: ReplicatedStateMachine<KeyspaceMachine>, usage: KeyspaceUsage?) async
    -> Reply
  {
    do throws(ReplicatedLogError) {
      switch self {
      case .snapshot: return .integer(Int64(try await log.takeSnapshot()))
      case .scrub: return try await log.scrub().reply
      case .verify: return try await log.verifyReplicas().reply
      case .transfer(let id):
        try await log.transferLeadership(to: id)
      case .add(let node, isLearner: false): try await log.add(node.id, at: node.address)
      case .add(let node, isLearner: true): try await log.addLearner(node.id, at: node.address)
      case .replace(let old, let node): try await log.add(node.id, at: node.address, replacing: old)
      case .promote(let id): try await log.promote(id)
      case .remove(let id): try await log.remove(id)
      case .status, .members, .leader:
        guard let status = try await log.status(), let storage = try await log.storage() else {
          return .error(
            "CLUSTERDOWN this node is not a cluster member yet; check that all nodes in --peers, "
              + "or at least one node in --join, are running")
        }
        let isMemoryFull = (usage?.bytes ?? 0) > (log.stateBytesMax ?? .max)
        return describe(status, storage, await log.readiness(), isMemoryFull: isMemoryFull)
      }
      return .ok
    } catch {
      return error.reply
    }
  }

  private func describe(
    _ status: Status, _ storage: StorageStatus, _ readiness: Readiness, isMemoryFull: Bool
  ) -> Reply {
    switch self {
    case .members:
      .array(
        status.members.map {
          .array([.integer(Int64(bitPattern: $0.id)), .bulk($0.address), .bulk("\($0.suffrage)")])
        })
    case .leader: status.leader.map { .integer(Int64(bitPattern: $0)) } ?? .null
    default: .text(StatusFields(status, storage, readiness, isMemoryFull: isMemoryFull).text)
    }
  }
}

extension Arguments {
  fileprivate mutating func nextNodeID() throws(CommandError) -> NodeID {
    let id = try nextInteger()
    guard id > 0 else { throw CommandError("ERR node ID must be a positive integer") }
    return NodeID(id)
  }

  fileprivate mutating func nextPeerAddress() throws(CommandError) -> PeerAddress {
    let id = try nextNodeID()
    let bytes = next()
    let address = String(decoding: bytes.prefix(512), as: UTF8.self)
    guard bytes.count <= 512, let peer = PeerAddress("\(id)=\(address)") else {
      throw CommandError(
        "ERR invalid address '\(address)'; expected host:port, such as 10.0.0.4:7001")
    }
    return peer
  }
}

extension ScrubReport {
  /// The reply to `RAFT SCRUB`: the number of segments and the number of repaired files, or an
  /// error if any file is still corrupt.
  fileprivate var reply: Reply {
    guard corruptFiles.isEmpty else {
      return .error(
        "MISCONF corrupt files could not be repaired because no peer can supply the data now, or "
          + "this node has no space for it: "
          + corruptFiles.joined(separator: "; ")
          + "; if the disk is full, delete quarantine/ and retry; if no member has an intact copy, "
          + "see `raftlog recover-quorum`")
    }
    return .array([.integer(Int64(segmentCount)), .integer(Int64(repairedFileCount))])
  }
}

extension ReplicaComparison {
  /// The reply to `RAFT VERIFY`, which is an error unless all members agree.
  fileprivate var reply: Reply {
    if isConsistent { return .simple(description) }
    return .error("\(differing.isEmpty ? "INCOMPLETE" : "DIVERGED") \(self)")
  }
}

extension ReplicatedLogError {
  /// The error reply. Its first word is a code that tells the client whether a retry is safe.
  var reply: Reply {
    let prefix =
      switch code {
      case .notLeader, .stopped: "CLUSTERDOWN"
      case .unknownOutcome, .unknownOutput: "UNKNOWNOUTCOME"
      case .overloaded: "OVERLOADED"
      case .storage: "MISCONF"
      default: "ERR"
      }
    return .error("\(prefix) \(message)")
  }
}
