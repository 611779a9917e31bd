// FormingTests: nodes with empty directories become one group, or say why they do not.

import LogFormat
import Raft
import RaftNode
import Testing

/// Nodes that are forming a group, with directories that keep what was saved.
private struct Nursery {
  struct Node {
    var file: BootstrapFile
    var forming: ClusterBootstrap
    /// What was told to save, and is not on the disk yet.
    var unsaved: Configuration?
    var formed: Configuration?
    var failure: BootstrapError?
  }

  let peers: [(id: NodeID, address: String)]
  var nodes: [Node] = []
  var random: SplitMix64

  init(_ count: Int, seed: UInt64) throws {
    peers = (1...NodeID(count)).map { ($0, "host-\($0):1") }
    random = SplitMix64(seed: seed)
    for peer in peers { nodes.append(try Self.node(peer.id, peers, named(&random))) }
    for i in nodes.indices { start(i) }
  }

  private func named(_ random: inout SplitMix64) -> BootstrapFile {
    BootstrapFile(incarnation: UID(using: &random))
  }

  private static func node(
    _ id: NodeID, _ peers: [(id: NodeID, address: String)], _ file: BootstrapFile
  ) throws -> Node {
    Node(file: file, forming: try ClusterBootstrap(id, peers: peers, file: file))
  }

  private mutating func start(_ i: Int) {
    let effects = nodes[i].forming.start()
    take(effects, i)
  }

  mutating func take(_ effects: [ClusterBootstrap.Effect], _ i: Int) {
    for effect in effects {
      switch effect {
      case .save(let founders): nodes[i].unsaved = founders
      case .announce: break
      case .complete(let founders): nodes[i].formed = founders
      case .fail(let error): nodes[i].failure = error
      }
    }
  }

  /// What a node tells others, also once it is formed.
  func announcement(_ i: Int) -> PeerIdentity {
    var announcement = nodes[i].forming.identity
    announcement.isBootstrapped = nodes[i].formed != nil
    return announcement
  }

  mutating func tell(_ from: Int, _ to: Int) {
    let announcement = announcement(from)
    take(nodes[to].forming.receive(announcement), to)
  }

  mutating func save(_ i: Int) {
    guard let founders = nodes[i].unsaved else { return }
    nodes[i].file.initialConfiguration = founders
    nodes[i].unsaved = nil
    take(nodes[i].forming.didSave(), i)
  }

  /// What was not saved is gone; a group that was formed is there.
  mutating func restart(_ i: Int) throws {
    guard nodes[i].formed == nil else { return }
    nodes[i] = try Self.node(peers[i].id, peers, nodes[i].file)
    start(i)
  }

  mutating func wipe(_ i: Int) throws {
    nodes[i] = try Self.node(peers[i].id, peers, named(&random))
    start(i)
  }
}

@Suite struct FormingTests {
  /// Announcements come in any order, and late; nodes crash before and after they have saved something.
  @Test func whateverHappensThereIsOneGroup() throws {
    for seed in 1...2000 as ClosedRange<UInt64> {
      var nursery = try Nursery(1 + Int(seed % 5), seed: seed)
      var random = SplitMix64(seed: ~seed)
      let wipes = seed % 3 == 0
      for _ in 0..<40 {
        let (a, b) = (pick(&random, nursery), pick(&random, nursery))
        switch random.next() % 12 {
        case 0: try nursery.restart(a)
        case 1 where wipes: try nursery.wipe(a)
        case 1...4: nursery.save(a)
        default: if a != b { nursery.tell(a, b) }
        }
      }
      for _ in 0..<4 {
        for a in nursery.nodes.indices {
          nursery.save(a)
          for b in nursery.nodes.indices where a != b { nursery.tell(a, b) }
        }
      }
      let groups = Set(nursery.nodes.compactMap(\.formed).map(UID.init(initialConfiguration:)))
      #expect(groups.count <= 1, "seed \(seed)")
      guard !wipes else { continue }
      #expect(nursery.nodes.allSatisfy { $0.formed != nil && $0.failure == nil }, "seed \(seed)")
    }
  }

  private func pick(_ random: inout SplitMix64, _ nursery: Nursery) -> Int {
    Int(random.next() % UInt64(nursery.nodes.count))
  }

  @Test func aGroupOfOneIsFormedAtOnce() throws {
    var nursery = try Nursery(1, seed: 1)
    nursery.save(0)
    #expect(nursery.nodes[0].formed?.members.map(\.id) == [1])
  }

  @Test func itIsKnownWhoIsMissing() throws {
    var nursery = try Nursery(3, seed: 1)
    #expect(nursery.nodes[0].forming.missingPeers == [2, 3])
    nursery.tell(2, 0)
    #expect(nursery.nodes[0].forming.missingPeers == [2])
  }

  /// Somebody made a directory anew after others had agreed to the old one.
  @Test func aDirectoryThatWasMadeAnewIsNamed() throws {
    var nursery = try Nursery(2, seed: 1)
    nursery.tell(1, 0)
    nursery.save(0)
    try nursery.wipe(1)
    nursery.tell(0, 1)
    nursery.tell(1, 0)
    nursery.save(1)
    nursery.tell(1, 0)
    let error = try #require(nursery.nodes[0].failure ?? nursery.nodes[1].failure)
    #expect(error.code == .disagreement)
    #expect(error.message.contains("delete the data directories of nodes 1, 2"))
  }

  /// A member that lost its disk after the group was formed is no founder, and must not found another.
  @Test func aWipedMemberIsRefused() throws {
    var nursery = try Nursery(2, seed: 1)
    nursery.tell(1, 0)
    nursery.tell(0, 1)
    for i in [0, 1] { nursery.save(i) }
    nursery.tell(1, 0)
    #expect(nursery.nodes[0].formed != nil)
    try nursery.wipe(1)
    nursery.tell(0, 1)
    let error = try #require(nursery.nodes[1].failure)
    #expect(error.code == .foreignCluster && error.message.contains("take its place"))
  }

  @Test func peersThatAreNoGroupAreRefused() {
    func code(_ peers: [(id: NodeID, address: String)]) -> BootstrapError.Code? {
      do throws(BootstrapError) {
        _ = try ClusterBootstrap(
          1, peers: peers, file: BootstrapFile(incarnation: UID(high: 1, low: 1)))
        return nil
      } catch {
        return error.code
      }
    }
    #expect(code([(2, "a:1")]) == .invalidPeers)
    #expect(code([(1, "a:1"), (1, "b:1")]) == .invalidPeers)
    #expect(code([]) == .invalidPeers)
    #expect(code([(1, "a:1"), (2, "b:1")]) == nil)
  }
}
