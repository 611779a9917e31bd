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
  case add(PeerAddress, isLearner: Bool)
  case replace(NodeID, PeerAddress)
  case promote(NodeID)
  case remove(NodeID)

  private static let usage =
    "RAFT SESSION [session number command ...] | STATUS | MEMBERS | LEADER | TRANSFER id "
    + "| SNAPSHOT | SCRUB | ADD id host:port [LEARNER] | REPLACE old new host:port | PROMOTE id "
    + "| REMOVE id"
  /// The number of arguments that each subcommand accepts.
  private static let arities = [
    "status": 0...0, "members": 0...0, "leader": 0...0, "snapshot": 0...0, "scrub": 0...0,
    "transfer": 1...1,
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
    let memory = [("memory_full", isMemoryFull ? "yes" : "no")]
    return switch self {
    case .members:
      .array(
        status.configuration.configuration.members.map {
          .array([.integer(Int64($0.id)), .bulk($0.address), .bulk("\($0.suffrage)")])
        })
    case .leader: status.leader.map { .integer(Int64($0)) } ?? .null
    default:
      .text(
        (status.infoFields + readiness.statusFields + memory + storage.infoFields).map {
          "\($0):\($1)\r\n"
        }
        .joined())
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
    let address = String(decoding: next(), as: UTF8.self)
    guard let peer = PeerAddress("\(id)=\(address)") else {
      throw CommandError(
        "ERR invalid address '\(address)'; expected host:port, such as 10.0.0.4:7001")
    }
    return peer
  }
}

extension Status {
  /// The field names and values for `RAFT STATUS` and `INFO`, in display order.
  var infoFields: [(String, String)] {
    let configuration = configuration.configuration
    var lines = [
      ("id", "\(id)"), ("role", role.rawValue), ("term", "\(hardState.term)"),
      ("leader", leader.map { "\($0)" } ?? "none"), ("commit", "\(commit)"),
      ("applied", "\(applied)"), ("first", "\(compacted + 1)"), ("last", "\(last.index)"),
      ("durable", "\(durable)"), ("intact", lossRecord == nil ? "yes" : "no"),
      ("snapshot", "\(snapshot?.index ?? 0)"),
      ("members", "\(configuration.members.count)"),
    ]
    lines.append(("client", clientAddresses[id] ?? "none"))
    lines.append(("leader_client", leader.flatMap { clientAddresses[$0] } ?? "none"))
    for member in configuration.members {
      var fields = ["address=\(member.address)", "suffrage=\(member.suffrage)"]
      if let peer = peers.first(where: { $0.id == member.id }) {
        fields += ["state=\(peer.state.rawValue)", "match=\(peer.match)"]
        fields.append("lag=\(last.index - min(peer.match, last.index))")
        fields.append("responsive=\(peer.isResponsive ? "yes" : "no")")
        if let file = peer.transfer { fields.append("file=\(file.received)/\(file.bytes)") }
      }
      if let client = clientAddresses[member.id] { fields.append("client=\(client)") }
      lines.append(("member\(member.id)", fields.joined(separator: ",")))
    }
    return lines
  }
}

extension Readiness {
  /// The fields for `RAFT STATUS`.
  fileprivate var statusFields: [(String, String)] {
    guard let reason else { return [("ready", "yes")] }
    return [("ready", "no"), ("reason", "\(reason)"), ("detail", message)]
  }
}

extension StorageStatus {
  /// The fields for `RAFT STATUS`. The fault comes last in its line, because it may contain commas.
  fileprivate var infoFields: [(String, String)] {
    let files = damagedFiles.map {
      "file=\($0.name),state=\($0.state.rawValue),entries=\($0.entries),fault=\($0.fault)"
    }
    return [("disk_full", isDiskFull ? "yes" : "no"), ("unrepaired", "\(unrepairedFileCount)")]
      + files.enumerated().map { ("damage\($0)", $1) } + (archive?.infoFields ?? [])
  }
}

extension ArchiveStatus {
  /// The fields for `RAFT STATUS`.
  fileprivate var infoFields: [(String, String)] {
    let fields = [
      ("archive_first", restorePoints.map { "\($0.lowerBound)" } ?? "none"),
      ("archive_last", restorePoints.map { "\($0.upperBound)" } ?? "none"),
      ("archive_gaps", "\(gapCount)"), ("archive_lag_entries", "\(lagEntries)"),
      ("archive_lag_seconds", "\(lag.components.seconds)"),
    ]
    guard let error else { return fields }
    return fields + [("archive_error", String(error.map { $0.isNewline ? " " : $0 }))]
  }
}

extension ScrubReport {
  /// The reply to `RAFT SCRUB`: the number of segments and the number of repaired files, or an
  /// error if any file is still corrupt.
  fileprivate var reply: Reply {
    guard corruptFiles.isEmpty else {
      return .error(
        "MISCONF corrupt files could not be repaired because no peer can supply the data now: "
          + corruptFiles.joined(separator: "; ")
          + "; if no member has an intact copy, see `raftlog recover-quorum`")
    }
    return .array([.integer(Int64(segmentCount)), .integer(Int64(repairedFileCount))])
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
