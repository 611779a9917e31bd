import RESPCodec
import Raft
import RaftLog
import RaftTransport

/// The cluster as one node describes it to Sentinel clients.
///
/// Every node is a sentinel. The master is the leader, although every node accepts writes. Some
/// clients, such as Jedis, change their address only on a `+switch-master` event, so the nodes must
/// agree on one master and announce its successor when it fails.
struct SentinelView: Sendable {
  typealias Address = (host: String, port: Int)

  let serviceName: String
  let id: NodeID
  let status: Status?
  let readiness: Readiness
  /// A leader that has closed its connection. It has probably crashed, and some clients never
  /// ask again while they cannot connect to their master.
  let disconnectedLeader: NodeID?

  /// The node that clients should use, or `nil` unless this node is ready and knows a leader that
  /// stays a member. If the leader advertises no client address, this node takes its role.
  var master: NodeID? {
    guard readiness.isReady, let status, let leader = status.leader, leader != disconnectedLeader,
      status.members.contains(where: { $0.id == leader })
    else {
      return nil
    }
    return status.clientAddresses[leader] == nil ? id : leader
  }

  /// Returns the client address of a node. If this node advertises none, as with a wildcard address
  /// and no peers, its address is `local`, to which the client has connected.
  func address(of node: NodeID, local: Address?) -> Address? {
    status?.clientAddresses[node].flatMap(PeerAddress.hostAndPort) ?? (node == id ? local : nil)
  }

  func masterAddress(local: Address?) -> Address? {
    master.flatMap { address(of: $0, local: local) }
  }

  func reply(to command: SentinelCommand, local: Address?) -> Reply {
    switch command {
    // Clients try the next sentinel after an empty reply. Some do not after an error.
    case .masterAddress:
      masterAddress(local: local).map { .array([.bulk($0.host), .bulk("\($0.port)")]) }
        ?? .nullArray
    case .masters: .array(describeMaster(local: local).map { [$0] } ?? [])
    case .master: describeMaster(local: local) ?? .error("CLUSTERDOWN \(problem)")
    case .replicas: .array(describeReplicas(local: local))
    case .sentinels:
      .array(members(except: id, local: local).map { describe($0.id, at: $0.address, "sentinel") })
    case .checkQuorum:
      master == nil ? .error("NOQUORUM \(problem)") : .simple("OK the leader has a quorum")
    case .myID: .bulk(Self.runID(of: id))
    case .role: role
    case .subscribe(let confirmation): confirmation
    }
  }

  /// The events that announce a change of the master. As in Redis Sentinel, the old master is then
  /// reported as a replica of the new one, which is the only event that node-redis notices. Both
  /// addresses are the same if this node does not know which master its clients last saw.
  func events(since previous: SentinelView, local: Address?) -> [SentinelSubscriptions.Event] {
    guard let old = previous.masterAddress(local: local), let new = masterAddress(local: local)
    else { return [] }
    let (from, to) = ("\(old.host) \(old.port)", "\(new.host) \(new.port)")
    let change = ("+switch-master", "\(serviceName) \(from) \(to)")
    let name = PeerAddress.text(host: old.host, port: old.port)
    return [change, ("+slave", "slave \(name) \(from) @ \(serviceName) \(to)")]
  }

  private var problem: String {
    readiness.isReady
      ? "no leader is known; check that this node can reach a majority" : readiness.message
  }

  /// The reply to `ROLE`. As in `INFO`, every node is a master, because it accepts writes.
  private var role: Reply {
    let replicas = (status?.peers ?? []).compactMap { peer in
      address(of: peer.id, local: nil).map {
        Reply.array([.bulk($0.host), .bulk("\($0.port)"), .bulk("\(peer.match)")])
      }
    }
    let offset = Int64(clamping: status?.applied ?? 0)
    return .array([.bulk("master"), .integer(offset), .array(replicas)])
  }

  /// Returns the members whose client address is known.
  private func members(except node: NodeID, local: Address?) -> [(id: NodeID, address: Address)] {
    (status?.members ?? []).filter { $0.id != node }.compactMap { member in
      address(of: member.id, local: local).map { (member.id, $0) }
    }
  }

  private func describeMaster(local: Address?) -> Reply? {
    guard let master, let status, let address = masterAddress(local: local) else { return nil }
    return describe(
      master, at: address, "master", name: serviceName,
      [
        "role-reported": "master", "config-epoch": "\(status.term)",
        "num-slaves": "\(members(except: master, local: local).count)",
        "num-other-sentinels": "\(members(except: id, local: local).count)",
        "quorum": "\(status.members.count(where: \.suffrage.votes) / 2 + 1)",
      ])
  }

  /// Describes the members other than the master. Only the leader knows which of them are down.
  private func describeReplicas(local: Address?) -> [Reply] {
    guard let master, let status, let source = masterAddress(local: local) else { return [] }
    return members(except: master, local: local).map { member in
      let isDown = status.peers.contains { $0.id == member.id && !$0.isResponsive }
      return describe(
        member.id, at: member.address, isDown ? "s_down,slave,disconnected" : "slave",
        [
          "role-reported": "slave", "master-link-status": isDown ? "err" : "ok",
          "master-host": source.host, "master-port": "\(source.port)",
        ])
    }
  }

  private func describe(
    _ node: NodeID, at address: Address, _ flags: String, name: String? = nil,
    _ details: KeyValuePairs<String, String> = [:]
  ) -> Reply {
    let fields: KeyValuePairs = [
      "name": name ?? PeerAddress.text(host: address.host, port: address.port),
      "ip": address.host, "port": "\(address.port)", "runid": Self.runID(of: node), "flags": flags,
    ]
    return .map((Array(fields) + Array(details)).map { .init(.bulk($0.key), .bulk($0.value)) })
  }

  /// Returns the node ID padded to the 40 digits that clients expect.
  private static func runID(of node: NodeID) -> String {
    String(repeating: "0", count: 40 - "\(node)".count) + "\(node)"
  }
}
