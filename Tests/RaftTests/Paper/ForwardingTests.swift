// ForwardingTests: proposals that a follower passes on to its leader: at most once, and with one answer.

import LogFormat
import Raft
import RaftSimulation
import Testing

@Suite struct ForwardingTests {
  private func isProposal(_ envelope: Envelope) -> Bool {
    if case .propose = envelope.message { true } else { false }
  }

  private func isReply(_ envelope: Envelope) -> Bool {
    if case .proposeReply = envelope.message { true } else { false }
  }

  @Test func aFollowerPassesAProposalOn() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let request = group.propose(2, count: 3)
    #expect(group.outcome(2, request) == nil)
    group.deliver()
    #expect(group.outcome(2, request) == .done(LogPosition(term: 1, index: 4)))
    #expect(group[1].last.index == 4 && group.violation == nil)
  }

  /// A follower applies an entry when it hears that it is committed: by then it knows who waits for what it gives, also
  /// where one write of the leader commits several.
  @Test func allAnswersComeBeforeTheCommit() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    group.autoCompletes = false
    for _ in 0..<3 {
      _ = group.propose(2)
      group.deliver()
    }
    group.completeWrites(2)
    group.deliver()
    #expect(group[1].commit == 1)
    group.completeWrites(1)
    let said = group.said(from: 1, to: 2)
    #expect(group[1].commit == 4 && said.prefix { isReply($0) }.count == 3)
    #expect(said.dropFirst(3).first?.append?.commit == 4)
  }

  /// The network repeats itself: the leader does not.
  @Test func whatComesTwiceIsTakenOnce() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    _ = group.propose(2)
    let first = try #require(group.inFlight.first { isProposal($0.envelope) })
    let second = group.propose(2)
    group.deliver()
    #expect(group[1].last.index == 3)
    // Late, and once more.
    group.deliver(first)
    group.deliver(first)
    group.deliver()
    #expect(group[1].last.index == 3)
    #expect(group.outcome(2, second) == .done(LogPosition(term: 1, index: 3)))
  }

  /// Nobody can say what became of it: it was done, and the follower is not told.
  @Test func withoutAnAnswerTheOutcomeIsUnknown() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let request = group.propose(2)
    group.deliver { !isReply($0) }
    group.drop { isReply($0) }
    #expect(group[1].commit == 2 && group.outcome(2, request) == nil)
    group.advanceTime(group.options.electionTimeoutMax + .seconds(1))
    #expect(group.outcome(2, request) == .unknown)
    #expect(group[1].last.index == 2, "it was passed on again")
  }

  /// Also a connection that breaks, and a leader that is lost, leave it open.
  @Test func aLostLeaderLeavesTheOutcomeUnknown() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let broken = group.propose(2)
    group.step(2, .unreachable(3))
    #expect(group.outcome(2, broken) == nil)
    group.step(2, .unreachable(1))
    #expect(group.outcome(2, broken) == .unknown)
    let early = group.propose(2)
    #expect(group.outcome(2, early) == .rejected(.notLeader(hint: nil)), "before it is heard again")
    group.advanceTime(.milliseconds(50))
    let lost = group.propose(2)
    group.drop()
    group.crash(1)
    group.advanceTime(.seconds(3))
    #expect(group.outcome(2, lost) == .unknown)
    #expect(group.violation == nil)
  }

  /// A follower that does not hear its leader for a while asks whether it would be elected, and it would not: the answer
  /// counts when it comes.
  @Test func aLeaderThatIsLateAnswersYet() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let request = group.propose(2)
    group.deliver { $0.to != 2 }
    group.fireTimer(2)
    #expect(group[2].role == .preCandidate && group.outcome(2, request) == nil)
    group.deliver()
    #expect(group[2].leader == 1 && group[2].hardState.term == 1)
    #expect(group.outcome(2, request) == .done(LogPosition(term: 1, index: 2)))
  }

  /// Nobody can be elected, and nobody has to wait until then.
  @Test func aLeaderThatIsNotHeardOfAgainIsNotWaitedFor() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let request = group.propose(2)
    group.drop()
    group.crash(1)
    group.crash(3)
    group.advanceTime(group.options.electionTimeout * 5)
    #expect(group[2].hardState.term == 1 && group.outcome(2, request) == .unknown)
  }

  /// What never left was not done: it can be proposed again.
  @Test func whatNeverLeftIsRefused() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let request = group.propose(2)
    group.drop()
    group.step(2, .notForwarded(request))
    #expect(group.outcome(2, request) == .rejected(.notLeader(hint: nil)))
    group.step(2, .notForwarded(request))
    #expect(group.violation == nil)
  }

  /// Whoever leads no longer may have taken it before: it came twice, perhaps.
  @Test func whoLeadsNoLongerDoesNotKnow() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let request = group.propose(2)
    let parcel = try #require(group.inFlight.first { isProposal($0.envelope) })
    group.drop()
    group.crash(1)
    group.start(1)
    group.deliver(parcel)
    group.deliver { isReply($0) }
    #expect(group.outcome(2, request) == .unknown)
  }

  /// Whoever is told where entries are counts back from the last of them.
  @Test func anAnswerThatCannotBeIsNone() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    let request = group.propose(2, count: 3)
    group.drop()
    let reply = ProposeReply(
      id: request, boot: group.node(2).boot, outcome: .done(LogPosition(term: 1, index: 2)))
    group.say(.proposeReply(reply), from: 1, to: 2, term: 1)
    #expect(group.outcome(2, request) == .unknown)
    guard case .protocolViolation(1, _)? = group.node(2).violations.first else {
      Issue.record("nobody says that node 1 misbehaves")
      return
    }
  }

  /// A leader remembers of each life what it has passed on, and lives can be made up: whoever does that harms
  /// nobody else.
  @Test func livesWithoutEndAreNotRemembered() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    _ = group.propose(2)
    let parcel = try #require(group.inFlight.first { isProposal($0.envelope) })
    guard case .propose(var own) = parcel.envelope.message else { return }
    group.drop()
    let before = group[1].last.index
    for life in 0..<1000 {
      own.boot = Boot(counter: 100 + UInt64(life), random: 1)
      group.say(.propose(own), from: 2, to: 1, term: group[1].hardState.term)
    }
    #expect((1..<500).contains(group[1].last.index - before))
    guard case .proposeReply(let last)? = group.said(from: 1).last?.message else {
      Issue.record("no answer")
      return
    }
    #expect(last.boot == own.boot && last.outcome == .unknown)
    group.drop()
    let other = group.propose(3)
    group.advanceTime(.seconds(1))
    guard case .done? = group.outcome(3, other) else {
      Issue.record("the proposal of node 3 has no place")
      return
    }
  }

  /// What cannot leave before the term is on the disk is not taken: it would fill the memory while a disk hangs.
  @Test func aFollowerWhoseTermIsNotWrittenPassesNothingOn() throws {
    let group = CoreCluster(voters: 3)
    try group.elect(1)
    group.autoCompletes = false
    group.say(group.append(to: 2), from: 3, to: 2, term: 5)
    let early = group.propose(2)
    #expect(group[2].leader == 3 && group.outcome(2, early) == .rejected(.notLeader(hint: 3)))
    group.completeWrites(2)
    let late = group.propose(2)
    #expect(group.outcome(2, late) == nil)
  }

  @Test func theLeadersRefusalIsTheAnswer() throws {
    var options = RaftOptions()
    options.uncommittedBytesMax = 150
    let group = CoreCluster(voters: 3, options: options)
    try group.elect(1)
    let (one, fenced) = (group.propose(1), group.propose(2, fence: 9))
    #expect(group.outcome(2, fenced) == .rejected(.fenced(current: 1)))
    let other = group.propose(2)
    group.deliver { isProposal($0) || isReply($0) }
    #expect(
      group.outcome(2, other) == .rejected(.overloaded(waiting: 100, limit: 150, unit: .bytes)))
    let (first, second) = (group.propose(3), group.propose(3))
    #expect(
      group.outcome(3, second) == .rejected(.overloaded(waiting: 100, limit: 150, unit: .bytes)))
    group.deliver()
    #expect(group.outcome(1, one) == .done(LogPosition(term: 1, index: 2)))
    #expect(group.outcome(3, first) != nil)
  }
}
