import LogFormat
import Raft
import RaftNode
import RaftRuntime
import Testing

@Suite struct AddressBookTests {
  private var book = AddressBook(
    of: 1, hints: (1...3).map { PeerAddress(id: $0, host: "hint\($0)", port: 7) })

  private func incarnation(_ id: NodeID) -> UID { UID(high: 1, low: id) }

  private func entry(
    _ index: LogIndex, _ members: [NodeID: String], incarnations: [NodeID: UID] = [:]
  ) throws -> ConfigurationEntry {
    let members = members.sorted { $0.key < $1.key }.map {
      Member(
        id: $0.key, incarnation: incarnations[$0.key] ?? incarnation($0.key), address: $0.value)
    }
    return ConfigurationEntry(index: index, configuration: try Configuration(members))
  }

  private mutating func receiveHandshake(
    from id: NodeID, at address: String, as claimed: UID? = nil
  ) {
    book.recordHandshake(
      from: PeerIdentity(id: id, incarnation: claimed ?? incarnation(id), isBootstrapped: true),
      at: address
    )
  }

  /// Returns the pending connection changes as text: `-ID` to disconnect, and `ID=address|address`
  /// to connect.
  private mutating func changes() -> String {
    let changes = book.takeChanges()
    let connects = changes.connect.map { addresses in
      "\(addresses[0].id)=" + addresses.map(\.address).joined(separator: "|")
    }
    return (changes.disconnect.map { "-\($0)" } + connects).joined(separator: " ")
  }

  private static let initialMembers: [NodeID: String] = [1: "a:1", 2: "b:1", 3: "c:1"]

  /// A peer's candidate addresses come from the configuration in the log, the peer's handshake and
  /// the startup options (the hints). The node tries all of these addresses, because any may be
  /// stale.
  @Test mutating func addressesFromLogHandshakeAndHintsAreMerged() throws {
    #expect(changes() == "2=hint2:7 3=hint3:7")
    book.update(try entry(0, Self.initialMembers), commit: 0)
    #expect(changes() == "2=b:1|hint2:7 3=c:1|hint3:7")
    var moved = Self.initialMembers
    moved[3] = "d:1"
    moved[4] = "e:1"
    book.update(try entry(5, moved), commit: 5)
    #expect(changes() == "3=d:1|hint3:7 4=e:1")
    #expect(book.isUpToDate(5, commit: 9) && !book.isUpToDate(6, commit: 9))
    receiveHandshake(from: 2, at: "f:1")
    #expect(changes() == "2=b:1|f:1|hint2:7")
    // A member's last advertised address is kept after it disconnects.
    book.recordDisconnect(incarnation(2))
    #expect(changes() == "")
    // A new handshake shows that the member is up, so the node dials the member again immediately,
    // even though its addresses have not changed.
    receiveHandshake(from: 2, at: "f:1")
    #expect(changes() == "2=b:1|f:1|hint2:7")
    #expect(changes() == "")
  }

  /// The connection to a removed member stays open until the removal commits, because that member
  /// may be the leader and still need acknowledgements.
  @Test mutating func removedMemberStaysConnectedUntilRemovalCommits() throws {
    book.update(try entry(0, Self.initialMembers), commit: 0)
    _ = changes()
    var remaining = Self.initialMembers
    remaining[3] = nil
    book.update(try entry(5, remaining), commit: 4)
    #expect(changes() == "" && book.isUpToDate(5, commit: 4) && !book.isUpToDate(5, commit: 5))
    book.update(try entry(5, remaining), commit: 5)
    #expect(changes() == "-3" && book.isUpToDate(5, commit: 6))
  }

  /// A node keeps an outbound connection to a non-member for as long as it has an inbound
  /// connection from that non-member.
  ///
  /// Replies are sent over outbound connections. A node that is catching up must be able to reply
  /// to the current leader, even if the node's outdated configuration does not list that leader.
  @Test mutating func nonMemberIsDialedWhileItHasInboundConnection() throws {
    book.update(try entry(0, Self.initialMembers), commit: 0)
    receiveHandshake(from: 3, at: "c:1")
    _ = changes()
    var remaining = Self.initialMembers
    remaining[3] = nil
    book.update(try entry(5, remaining), commit: 5)
    #expect(changes() == "")
    book.recordDisconnect(incarnation(3))
    #expect(changes() == "-3")
    receiveHandshake(from: 9, at: "z:1")
    receiveHandshake(from: 8, at: "nowhere")
    #expect(changes() == "9=z:1")
    book.recordDisconnect(incarnation(9))
    #expect(changes() == "-9")
  }

  /// The ID of a removed node is reused while that node is still connected. The old connection must
  /// be replaced by a connection to the new incarnation.
  @Test mutating func newIncarnationGetsNewConnection() throws {
    let other = UID(high: 2, low: 3)
    book.update(try entry(0, Self.initialMembers), commit: 0)
    receiveHandshake(from: 3, at: "c:1")
    _ = changes()
    var members = Self.initialMembers
    members[3] = nil
    book.update(try entry(5, members), commit: 5)
    #expect(changes() == "")
    members[3] = "d:1"
    book.update(try entry(6, members, incarnations: [3: other]), commit: 6)
    #expect(changes() == "-3 3=d:1|hint3:7")
    func validate(_ incarnation: UID) throws {
      try book.validateIncarnation(
        of: PeerIdentity(id: 3, incarnation: incarnation, isBootstrapped: true))
    }
    #expect(throws: HandshakeError.incarnationMismatch(3)) { try validate(incarnation(3)) }
    try validate(other)
  }

  /// Two non-members alternately claim the same ID. The node keeps dialing the incarnation that
  /// appeared later, so that the connection does not flap between them.
  @Test mutating func newestClaimantOfNonMemberIDWins() throws {
    let other = UID(high: 2, low: 9)
    book.update(try entry(0, Self.initialMembers), commit: 0)
    _ = changes()
    receiveHandshake(from: 9, at: "x:1")
    receiveHandshake(from: 9, at: "y:1", as: other)
    #expect(changes() == "9=y:1")
    for _ in 0..<3 {
      receiveHandshake(from: 9, at: "x:1")
      #expect(changes() == "")
      receiveHandshake(from: 9, at: "y:1", as: other)
      #expect(changes() == "9=y:1")
    }
  }

  /// The node dials the leader even if the local configuration lists a different incarnation for
  /// the leader's ID. That configuration may be stale, and the node can catch up only by replying
  /// to the leader.
  @Test mutating func leaderIncarnationOverridesStaleConfiguration() throws {
    let other = UID(high: 2, low: 3)
    book.update(try entry(0, Self.initialMembers), commit: 0)
    _ = changes()
    receiveHandshake(from: 3, at: "d:1", as: other)
    #expect(changes() == "")
    book.setLeader(3)
    #expect(changes() == "-3 3=c:1|d:1|hint3:7")
  }

  /// Node 3 is a member in this node's configuration, and node 9 is not.
  @Test(arguments: [3, 9] as [NodeID], [false, true])
  mutating func claimantWithNewestLogWins(_ id: NodeID, isLeader: Bool) throws {
    book.update(try entry(0, Self.initialMembers), commit: 0)
    book.setLeader(isLeader ? id : nil)
    let successor = PeerIdentity(id: id, incarnation: UID(high: 2, low: id), isBootstrapped: true)
    let removed = PeerIdentity(id: id, incarnation: incarnation(id), isBootstrapped: true)
    let (new, old) = (LogPosition(term: 1, index: 9), LogPosition(term: 1, index: 5))
    book.recordHandshake(from: successor, at: "y:1", lastEntry: new, isAhead: true)
    book.recordHandshake(from: removed, at: "c:1", lastEntry: old, isAhead: true)
    try book.validateIncarnation(of: successor)
    // This node catches up, while the removed node hangs.
    book.update(
      try entry(7, [1: "a:1", id: "y:1"], incarnations: [id: successor.incarnation]), commit: 9)
    book.recordHandshake(from: successor, at: "y:1", lastEntry: new)
    try book.validateIncarnation(of: successor)
  }

  /// An address counts as configured if it comes from the log or the startup options, but not if a
  /// peer merely advertised it.
  ///
  /// The term that a peer reports in a handshake reply can make this node halt, so the node ignores
  /// that term unless it dialed a configured address.
  @Test mutating func advertisedAddressIsNotTrusted() throws {
    book.update(try entry(0, Self.initialMembers), commit: 0)
    receiveHandshake(from: 3, at: "evil:1")
    let addresses = book.takeChanges().connect.last
    let isConfigured = addresses?.map { book.isConfigured($0) }
    #expect(isConfigured == [true, false, true])
  }

  /// Forged handshakes must not make the node dial an unbounded number of peers.
  @Test mutating func trackedNonMembersAreLimited() throws {
    book.update(try entry(0, Self.initialMembers), commit: 0)
    _ = changes()
    for id in 10..<100 as Range<NodeID> { receiveHandshake(from: id, at: "z:1") }
    #expect(book.takeChanges().connect.count == 64)
    for id in 10..<100 as Range<NodeID> { book.recordDisconnect(incarnation(id)) }
    // Disconnected peers that claimed a member's ID must not use up the limit.
    for i in 10..<100 as Range<UInt64> {
      let forged = UID(high: 2, low: i)
      receiveHandshake(from: 3, at: "z:1", as: forged)
      book.recordDisconnect(forged)
    }
    receiveHandshake(from: 2, at: "f:1")
    let changed = changes()
    #expect(changed.contains("2=b:1|f:1|hint2:7"))
  }
}
