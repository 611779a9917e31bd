import LogFormat
import Raft
import RaftNode
import Testing

/// A set of bootstrapping nodes whose messages, writes and crashes the test controls.
private struct BootstrapFixture {
  struct Node {
    var file: BootstrapFile
    var bootstrap: ClusterBootstrap
    /// The configuration of a `save` effect that is not durable yet.
    var unsaved: Configuration?
    var finalConfiguration: Configuration?
    var failure: BootstrapError?
  }

  let peers: [(id: NodeID, address: String)]
  var nodes: [Node] = []
  var random: SplitMix64

  init(_ count: Int, seed: UInt64) throws {
    peers = (1...NodeID(count)).map { ($0, "host-\($0):1") }
    random = SplitMix64(seed: seed)
    for peer in peers {
      nodes.append(try Self.makeNode(peer.id, peers, makeBootstrapFile(&random)))
    }
    for i in nodes.indices { start(i) }
  }

  private func makeBootstrapFile(_ random: inout SplitMix64) -> BootstrapFile {
    BootstrapFile(incarnation: UID(using: &random))
  }

  private static func makeNode(
    _ id: NodeID, _ peers: [(id: NodeID, address: String)], _ file: BootstrapFile
  ) throws -> Node {
    Node(file: file, bootstrap: try ClusterBootstrap(id, peers: peers, file: file))
  }

  private mutating func start(_ i: Int) {
    let effects = nodes[i].bootstrap.start()
    execute(effects, i)
  }

  mutating func execute(_ effects: [ClusterBootstrap.Effect], _ i: Int) {
    for effect in effects {
      switch effect {
      case .save(let configuration): nodes[i].unsaved = configuration
      case .announce: break
      case .complete(let configuration): nodes[i].finalConfiguration = configuration
      case .fail(let error): nodes[i].failure = error
      }
    }
  }

  /// Returns the identity that the node currently sends in handshakes.
  func identity(_ i: Int) -> PeerIdentity {
    var identity = nodes[i].bootstrap.identity
    identity.isBootstrapped = nodes[i].finalConfiguration != nil
    return identity
  }

  mutating func sendHandshake(_ from: Int, _ to: Int) {
    let sender = identity(from)
    execute(nodes[to].bootstrap.receive(sender), to)
  }

  mutating func save(_ i: Int) {
    guard let configuration = nodes[i].unsaved else { return }
    nodes[i].file.initialConfiguration = configuration
    nodes[i].unsaved = nil
    execute(nodes[i].bootstrap.didSave(), i)
  }

  /// Restarts a node from its saved file. Does nothing if the node has completed the bootstrap.
  mutating func restart(_ i: Int) throws {
    guard nodes[i].finalConfiguration == nil else { return }
    nodes[i] = try Self.makeNode(peers[i].id, peers, nodes[i].file)
    start(i)
  }

  mutating func wipe(_ i: Int) throws {
    nodes[i] = try Self.makeNode(peers[i].id, peers, makeBootstrapFile(&random))
    start(i)
  }
}

/// Tests that nodes with empty data directories either form one cluster or report an error.
@Suite struct ClusterBootstrapTests {
  /// Interleaves handshakes, writes, restarts and disk wipes. Without wipes, every node must
  /// succeed.
  @Test func randomInterleavingsFormAtMostOneCluster() throws {
    for seed in 1...2000 as ClosedRange<UInt64> {
      var fixture = try BootstrapFixture(1 + Int(seed % 5), seed: seed)
      var random = SplitMix64(seed: ~seed)
      let wipes = seed % 3 == 0
      for _ in 0..<40 {
        let (a, b) = (randomNodeIndex(&random, fixture), randomNodeIndex(&random, fixture))
        switch random.next() % 12 {
        case 0: try fixture.restart(a)
        case 1 where wipes: try fixture.wipe(a)
        case 1...4: fixture.save(a)
        default: if a != b { fixture.sendHandshake(a, b) }
        }
      }
      for _ in 0..<4 {
        for a in fixture.nodes.indices {
          fixture.save(a)
          for b in fixture.nodes.indices where a != b { fixture.sendHandshake(a, b) }
        }
      }
      let groups = Set(
        fixture.nodes.compactMap(\.finalConfiguration).map(UID.init(initialConfiguration:)))
      #expect(groups.count <= 1, "seed \(seed)")
      guard !wipes else { continue }
      #expect(
        fixture.nodes.allSatisfy { $0.finalConfiguration != nil && $0.failure == nil },
        "seed \(seed)")
    }
  }

  private func randomNodeIndex(_ random: inout SplitMix64, _ fixture: BootstrapFixture) -> Int {
    Int(random.next() % UInt64(fixture.nodes.count))
  }

  @Test func singleNodeBootstrapsWithoutHandshake() throws {
    var fixture = try BootstrapFixture(1, seed: 1)
    fixture.save(0)
    #expect(fixture.nodes[0].finalConfiguration?.members.map(\.id) == [1])
  }

  @Test func missingPeersListsNodesWithoutHandshake() throws {
    var fixture = try BootstrapFixture(3, seed: 1)
    #expect(fixture.nodes[0].bootstrap.missingPeers == [2, 3])
    fixture.sendHandshake(2, 0)
    #expect(fixture.nodes[0].bootstrap.missingPeers == [2])
  }

  /// Node 2 is wiped after node 1 has saved a configuration with node 2's old incarnation.
  @Test func wipeDuringBootstrapReportsDisagreement() throws {
    var fixture = try BootstrapFixture(2, seed: 1)
    fixture.sendHandshake(1, 0)
    fixture.save(0)
    try fixture.wipe(1)
    fixture.sendHandshake(0, 1)
    fixture.sendHandshake(1, 0)
    fixture.save(1)
    fixture.sendHandshake(1, 0)
    let error = try #require(fixture.nodes[0].failure ?? fixture.nodes[1].failure)
    #expect(error.code == .disagreement)
    #expect(error.message.contains("delete the data directories of nodes 1, 2"))
  }

  /// The wiped node has a new incarnation. It must neither rejoin nor bootstrap a second cluster.
  @Test func wipeAfterBootstrapReportsForeignCluster() throws {
    var fixture = try BootstrapFixture(2, seed: 1)
    fixture.sendHandshake(1, 0)
    fixture.sendHandshake(0, 1)
    for i in [0, 1] { fixture.save(i) }
    fixture.sendHandshake(1, 0)
    #expect(fixture.nodes[0].finalConfiguration != nil)
    try fixture.wipe(1)
    fixture.sendHandshake(0, 1)
    let error = try #require(fixture.nodes[1].failure)
    #expect(error.code == .foreignCluster && error.message.contains("to replace it"))
  }

  @Test func invalidPeerListIsRejected() {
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
