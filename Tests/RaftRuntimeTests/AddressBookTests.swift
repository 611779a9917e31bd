// AddressBookTests: to whom a node has connections while members come, go and move.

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
    _ index: LogIndex, _ members: [NodeID: String], named: [NodeID: UID] = [:]
  ) throws -> ConfigurationEntry {
    let members = members.sorted { $0.key < $1.key }.map {
      Member(id: $0.key, incarnation: named[$0.key] ?? incarnation($0.key), address: $0.value)
    }
    return ConfigurationEntry(index: index, configuration: try Configuration(members))
  }

  private mutating func call(from id: NodeID, at address: String, as other: UID? = nil) {
    book.call(
      from: PeerIdentity(id: id, incarnation: other ?? incarnation(id), isBootstrapped: true),
      at: address
    )
  }

  /// What is done, in words.
  private mutating func changes() -> String {
    let changes = book.changes()
    let reached = changes.reached.map { places in
      "\(places[0].id)=" + places.map(\.address).joined(separator: "|")
    }
    return (changes.left.map { "-\($0)" } + reached).joined(separator: " ")
  }

  private static let founders: [NodeID: String] = [1: "a:1", 2: "b:1", 3: "c:1"]

  /// The log may be behind, and so may what somebody started the node with.
  @Test mutating func membersAreWhereAnybodySays() throws {
    #expect(changes() == "2=hint2:7 3=hint3:7")
    book.learn(try entry(0, Self.founders), commit: 0)
    #expect(changes() == "2=b:1|hint2:7 3=c:1|hint3:7")
    var moved = Self.founders
    moved[3] = "d:1"
    moved[4] = "e:1"
    book.learn(try entry(5, moved), commit: 5)
    #expect(changes() == "3=d:1|hint3:7 4=e:1")
    #expect(book.knows(5, commit: 9) && !book.knows(6, commit: 9))
    call(from: 2, at: "f:1")
    #expect(changes() == "2=b:1|f:1|hint2:7")
    // Where it was last is worth a look.
    book.hangUp(incarnation(2))
    #expect(changes() == "")
    // It is back, and waits for an answer.
    call(from: 2, at: "f:1")
    #expect(changes() == "2=b:1|f:1|hint2:7")
    #expect(changes() == "")
  }

  /// A leader that is removed needs the answers of the others until that is decided.
  @Test mutating func whoIsRemovedIsReachedUntilThatIsCommitted() throws {
    book.learn(try entry(0, Self.founders), commit: 0)
    _ = changes()
    var fewer = Self.founders
    fewer[3] = nil
    book.learn(try entry(5, fewer), commit: 4)
    #expect(changes() == "" && book.knows(5, commit: 4) && !book.knows(5, commit: 5))
    book.learn(try entry(5, fewer), commit: 5)
    #expect(changes() == "-3" && book.knows(5, commit: 6))
  }

  /// A log that is caught up may tell of old times, in which whoever leads now was not there.
  @Test mutating func whoeverSpeaksIsAnsweredForThatLong() throws {
    book.learn(try entry(0, Self.founders), commit: 0)
    call(from: 3, at: "c:1")
    _ = changes()
    var fewer = Self.founders
    fewer[3] = nil
    book.learn(try entry(5, fewer), commit: 5)
    #expect(changes() == "")
    book.hangUp(incarnation(3))
    #expect(changes() == "-3")
    call(from: 9, at: "z:1")
    call(from: 8, at: "nowhere")
    #expect(changes() == "9=z:1")
    book.hangUp(incarnation(9))
    #expect(changes() == "-9")
  }

  /// An id is used again while the one that was removed goes on to speak.
  @Test mutating func anotherDirectoryGetsAConnectionOfItsOwn() throws {
    let other = UID(high: 2, low: 3)
    book.learn(try entry(0, Self.founders), commit: 0)
    call(from: 3, at: "c:1")
    _ = changes()
    var members = Self.founders
    members[3] = nil
    book.learn(try entry(5, members), commit: 5)
    #expect(changes() == "")
    members[3] = "d:1"
    book.learn(try entry(6, members, named: [3: other]), commit: 6)
    #expect(changes() == "-3 3=d:1|hint3:7")
    func validate(_ incarnation: UID) throws {
      try book.validateIncarnation(
        of: PeerIdentity(id: 3, incarnation: incarnation, isBootstrapped: true))
    }
    #expect(throws: HandshakeError.incarnationMismatch(3)) { try validate(incarnation(3)) }
    try validate(other)
  }

  /// Two strangers take turns in claiming an id that no member has.
  @Test mutating func whoeverCameLastUnderAnIdIsMeant() throws {
    let other = UID(high: 2, low: 9)
    book.learn(try entry(0, Self.founders), commit: 0)
    _ = changes()
    call(from: 9, at: "x:1")
    call(from: 9, at: "y:1", as: other)
    #expect(changes() == "9=y:1")
    for _ in 0..<3 {
      call(from: 9, at: "x:1")
      #expect(changes() == "")
      call(from: 9, at: "y:1", as: other)
      #expect(changes() == "9=y:1")
    }
  }

  /// The log has not got so far: it will from whoever leads, and waits for an answer.
  @Test mutating func whoLeadsIsAnsweredWhateverTheLogSays() throws {
    let other = UID(high: 2, low: 3)
    book.learn(try entry(0, Self.founders), commit: 0)
    _ = changes()
    call(from: 3, at: "d:1", as: other)
    #expect(changes() == "")
    book.follow(3)
    #expect(changes() == "-3 3=c:1|d:1|hint3:7")
  }

  /// Whoever ends a node by what it says has to be where the node knows its members to be.
  @Test mutating func whoSaysToBeSomewhereIsNotNamed() throws {
    book.learn(try entry(0, Self.founders), commit: 0)
    call(from: 3, at: "evil:1")
    let places = book.changes().reached.last
    let isNamed = places?.map { book.names($0) }
    #expect(isNamed == [true, false, true])
  }

  /// Nobody makes a node call everybody.
  @Test mutating func strangersAreFew() throws {
    book.learn(try entry(0, Self.founders), commit: 0)
    _ = changes()
    for id in 10..<100 as Range<NodeID> { call(from: id, at: "z:1") }
    #expect(book.changes().reached.count == 64)
    for id in 10..<100 as Range<NodeID> { book.hangUp(incarnation(id)) }
    // Nor do those that call themselves a member keep it from knowing others.
    for i in 10..<100 as Range<UInt64> {
      let made = UID(high: 2, low: i)
      call(from: 3, at: "z:1", as: made)
      book.hangUp(made)
    }
    call(from: 2, at: "f:1")
    let changed = changes()
    #expect(changed.contains("2=b:1|f:1|hint2:7"))
  }
}
