// Dissertation 6.4.1: a leader answers reads by itself for as long as nobody else can have been elected.

import LogFormat
import Raft
import RaftSimulation
import Testing

@Suite struct LeaseTests {
  private func group(drift: Int? = 0) throws -> CoreCluster {
    var options = RaftOptions()
    options.clockDriftMax = drift
    let group = CoreCluster(voters: 3, options: options)
    try group.elect(1)
    group.advanceTime(.milliseconds(100))
    return group
  }

  @Test func aLeaderWithALeaseAsksNobody() throws {
    let group = try group()
    let read = group.read(1)
    #expect(group.readOutcome(1, read) == .ready(1))
    let other = try self.group(drift: nil)
    let asked = other.read(1)
    #expect(other.readOutcome(1, asked) == nil)
  }

  /// Others may have another leader by then.
  @Test(arguments: [0, 1000])
  func aLeaseEnds(_ drift: Int) throws {
    let group = try group(drift: drift)
    // What a follower promised for 150 ms, by a clock that may be so much slower.
    for (time, isHeld) in [(40, true), (drift == 0 ? 90 : 30, drift == 0), (90, false)] {
      group.advanceTime(.milliseconds(time)) { _ in false }
      group.drop()
      let read = group.read(1)
      #expect((group.readOutcome(1, read) == .ready(1)) == isHeld, "\(time) ms")
    }
  }

  /// Whoever was asked to take over may do so at any time.
  @Test func aTransferEndsTheLease() throws {
    let group = try group()
    _ = group.transferLeadership(1, to: 2)
    group.drop()
    let read = group.read(1)
    #expect(group.readOutcome(1, read) == nil)
    // It was lost on the way, and this node leads on; but it may yet arrive.
    group.advanceTime(.milliseconds(200)) { $0.to != 2 }
    let later = group.read(1)
    #expect(group.readOutcome(1, later) == nil)
  }

  /// The last life of a node may have promised something.
  @Test func whoWasJustStartedVotesForNobody() throws {
    let group = try group()
    group.drop()
    group.crash(3)
    group.start(3)
    let request = VoteRequest(
      term: 2, last: LogPosition(term: 1, index: 9),
      voterIncarnation: CoreCluster.member(3).incarnation)
    group.deliver(CorePacket(scripted: Envelope(from: 2, to: 3, term: 2, .vote(request))))
    #expect(group[3].hardState == HardState(term: 1, vote: 1))
    group.outlivePromises()
    group.deliver(CorePacket(scripted: Envelope(from: 2, to: 3, term: 2, .vote(request))))
    #expect(group[3].hardState.vote == 2)
  }

  /// The leader takes itself out, and counts on the last node until it knows that this is committed.
  @Test func whoIsLeftAloneKeepsItsPromise() throws {
    var options = RaftOptions()
    options.clockDriftMax = 0
    let group = CoreCluster(voters: 2, options: options)
    try group.elect(1)
    group.advanceTime(.milliseconds(100))
    _ = group.changeMembers(1, .change([.remove(1)]))
    group.deliver { $0.from == 1 }
    group.drop()
    #expect(group[2].configuration.configuration.members.map(\.id) == [2])
    group.crash(2)
    group.start(2)
    group.step(2, .deadline)
    let read = group.read(1)
    #expect(group.readOutcome(1, read) != nil && group[2].role != .leader)
    group.advanceTime(.seconds(1)) { _ in false }
    #expect(group[2].role == .leader)
  }

  /// A later term, from wherever that is known, takes no promise back.
  @Test func aPromiseHoldsInWhateverTerm() throws {
    let group = try group()
    group.drop()
    group.deliver(
      CorePacket(
        scripted: Envelope(
          from: 2, to: 3, term: 5, .voteReply(VoteReply(term: 5, isGranted: false)))))
    #expect(group[3].hardState.term == 5)
    let request = VoteRequest(
      term: 5, last: LogPosition(term: 4, index: 9),
      voterIncarnation: CoreCluster.member(3).incarnation)
    group.deliver(CorePacket(scripted: Envelope(from: 2, to: 3, term: 5, .vote(request))))
    #expect(group[3].hardState.vote == nil)
  }

  @Test func leasesNeedTheirPromise() {
    var options = RaftOptions()
    options.clockDriftMax = 10
    options.checkQuorum = false
    let error = #expect(throws: RaftOptionsError.self) { try options.validate() }
    #expect(error?.code == .conflict && error?.option == "clockDriftMax")
  }
}
