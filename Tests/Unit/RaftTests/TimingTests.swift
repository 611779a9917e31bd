import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests the rules that keep elections working when links or disks are slower than the timeout.
@Suite struct TimingTests {
  @Test func candidateWinsWithVotesThatArriveAfterItsTimeout() {
    let cluster = CoreCluster(voters: 3)
    cluster.fireTimer(1)
    cluster.deliver { $0.voteReply == nil }
    for _ in 1...3 { cluster.fireTimer(1) }
    #expect(cluster[1].role == .preCandidate)
    cluster.deliverOne { $0.voteReply != nil }
    #expect(cluster[1].role == .leader && cluster[1].term == 1 && cluster.violation == nil)
  }

  @Test func votesOfEarlierTermDoNotCount() {
    let cluster = CoreCluster(voters: 3)
    cluster.fireTimer(1)
    cluster.deliver { $0.voteReply == nil }
    cluster.fireTimer(1)
    cluster.deliver { $0.voteReply == nil && $0.vote == nil }
    cluster.deliver { $0.voteReply != nil }
    #expect(cluster[1].role == .candidate && cluster[1].term == 2)
  }

  @Test func crossingPreVotesDoNotSplitTheVote() {
    let cluster = CoreCluster(voters: 3)
    cluster.crash(3)
    cluster.fireTimer(1)
    cluster.fireTimer(2)
    cluster.deliver()
    #expect(cluster.leader == 1 && cluster[1].term == 1)
  }

  @Test func voterNeitherCampaignsNorGrantsPreVotesWhileSavingItsVote() {
    let cluster = CoreCluster(logs: [[1], [1], [1]])
    cluster.expireVoteLeases()
    cluster.autoCompletes = false
    let last = LogPosition(term: 1, index: 1)
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 2, last: last)), from: 2, to: 1, term: 2)
    for _ in 1...5 { cluster.fireTimer(1) }
    cluster.inject(
      .preVote(cluster.makeVoteRequest(to: 1, term: 3, last: last)), from: 3, to: 1, term: 2)
    cluster.now = cluster.node(1).deadline! - .milliseconds(1)
    cluster.completeWrites(1)
    #expect(cluster[1].role == .follower)
    #expect(cluster.messages(from: 1).compactMap(\.preVoteReply?.isGranted) == [false])
    #expect(cluster.node(1).deadline! >= cluster.now + cluster.options.electionTimeout)
  }

  /// The leader's heartbeats are further apart than the timeout that the followers configured.
  @Test func followersAdoptLongerTimeoutOfLeader() throws {
    var slow = RaftOptions()
    (slow.electionTimeout, slow.heartbeatInterval) = (.seconds(5), .seconds(1))
    let cluster = CoreCluster(voters: 3, optionOverrides: [1: slow])
    try cluster.elect(1)
    cluster.advanceTime(.milliseconds(20_900))
    #expect(cluster[2].leader == 1 && cluster[2].term == 1)
    #expect(cluster[2].electionTimeout == .seconds(5))
  }

  @Test func timestampFromTheFutureGrantsNoLease() throws {
    var options = RaftOptions()
    options.clockDriftMax = 0
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    let timing = HeartbeatTiming(sentAt: .seconds(99), voteLease: .seconds(1), writeLatency: .zero)
    let epoch = ReplicationEpoch(boot: cluster.node(2).boot)
    cluster.inject(
      .appendReply(AppendReply(.matched(1), epoch: epoch, timing: timing)), from: 2, to: 1, term: 1)
    #expect(cluster.readOutcome(1, cluster.read(1)) == nil)
  }
}
