import LogFormat
import Raft

// One-line descriptions of events and effects for scenario transcripts. Tests compare transcripts
// with checked-in files, so the text must be deterministic and the same on every platform.
extension Event {
  var transcriptText: String {
    switch self {
    case .received(let envelope): "from \(envelope.from): \(envelope.transcriptText)"
    case .deadline: "timer fired"
    case .propose(let proposal): "propose count \(proposal.count), \(proposal.bytes) bytes"
    case .durable(let write): "durable \(write)"
    case .storageFailed(let fault): "storage failed: \(fault)"
    case .stop(let reason): "stop: \(reason)"
    case .space(let report): "\(report.freeBytes) bytes free"
    case .cleanerBlocked(let isBlocked): isBlocked ? "cleaner blocked" : "cleaner running"
    case .hasSpace(let hasSpace): hasSpace ? "disk space available" : "disk full"
    case .applied(let index, _): "applied \(index)"
    case .fetched(_, let last, _): "fetched through \(last)"
    case .segmentAvailable(_, let segment): "segment available through \(segment.last)"
    case .read: "read"
    case .changeMembers(_, let change): "change \(change.transcriptText)"
    case .transferLeadership(_, let target): "transfer leadership to \(target)"
    case .snapshotTaken(let info, _): "snapshot taken at \(info.position)"
    case .compact(let index): "compact through \(index)"
    case .entryLost(let index, _): "entry \(index) lost"
    case .entriesRepaired(let entries): "repaired \(entries.transcriptText)"
    case .entryAbsent(let index, let members): "entry \(index) absent from \(members.count) members"
    case .initialConfigurationRestored: "initial configuration restored"
    case .snapshotInstalled: "snapshot installed"
    case .segmentVerified(_, let entries): "segment verified \(entries.transcriptText)"
    case .fileTransferFailed: "file transfer failed"
    case .hardStateDurable: "hard state durable"
    case .partlyDurable(let index): "durable through \(index)"
    case .readsStalled: "reads stalled"
    case .sleep, .wake, .limitCache: "\(self)"
    case .rolledBack: "rolled back"
    case .snapshotCorrupt: "snapshot corrupt"
    case .fileUnavailable: "file unavailable"
    case .notForwarded(let id): "request \(id.rawValue) not forwarded"
    case .receivedPartialMessage(let peer): "partial message from \(peer)"
    case .unreachable(let peer): "\(peer) unreachable"
    case .reconnectionFailed(let peer): "reconnection to \(peer) failed"
    }
  }
}

extension Effect {
  var transcriptText: String {
    switch self {
    case .append(let write, let append):
      "\(write) \(append.truncates ? "truncate and append" : "append") "
        + "\(append.entries.transcriptText)\(append.origin.transcriptText)"
    case .save(let write, let state):
      "\(write) save term \(state.term)\(state.vote.map { " vote \($0)" } ?? "")"
    case .send(let envelope, let write):
      "to \(envelope.to): \(envelope.transcriptText)\(write.map { " (after \($0))" } ?? "")"
    case .fetch(_, let peer, let after, _, _): "fetch for \(peer) after index \(after)"
    case .apply(let index): "apply through \(index)"
    case .resolve(let id, let outcome): "request \(id.rawValue) \(outcome.transcriptText)"
    case .readReady(let id, let index): "request \(id.rawValue) read-index \(index)"
    case .readFailed(let id, let reason):
      "request \(id.rawValue) rejected: \(reason.transcriptText)"
    case .storeChunk(let chunk): "store bytes \(chunk.offset)..<\(chunk.offset + chunk.bytes)"
    case .installSnapshot(let info): "install snapshot \(info.position)"
    case .verifySegment(let info): "verify segment through \(info.last)"
    case .compact(let index): "compact through \(index)"
    case .roleChanged(let role, let term, let leader):
      "became \(role.rawValue) in term \(term)\(leader.map { ", leader \($0)" } ?? "")"
    case .followerLostEntries(let peer, let acknowledged, let present):
      "follower \(peer) lost entries: acknowledged \(acknowledged), present \(present)"
    case .steppedDown(let reason): "stepped down: \(reason)"
    case .truncate(let write, let index): "\(write) truncate after \(index)"
    case .saveLossRecord(let record): record == nil ? "clear loss record" : "save loss record"
    case .protocolViolation(let peer, let message): "protocol violation by \(peer): \(message)"
    case .halt(let reason): "halt: \(reason)"
    }
  }
}

extension Append.Origin {
  fileprivate var transcriptText: String {
    switch self {
    case .proposal(let id): " request \(id.rawValue)"
    case .forwarded(let node, let id): " request \(id.rawValue) from \(node)"
    case .noop: " noop"
    case .configuration(let configuration): " members \(configuration.transcriptText)"
    case .received: ""
    case .segment: " as a segment"
    }
  }
}

extension LogSlice {
  fileprivate var transcriptText: String {
    let parts = runs.enumerated().map { i, run in
      let last = i + 1 < runs.count ? runs[i + 1].firstIndex - 1 : self.last
      return run.firstIndex == last
        ? "\(last)@\(run.term)" : "\(run.firstIndex)-\(last)@\(run.term)"
    }
    return parts.joined(separator: " ")
  }
}

extension Configuration {
  /// The member IDs, such as `1 2 3+`. A voter has no suffix. The suffixes are `+` (incoming
  /// voter), `-` (outgoing voter), `~` (voter being demoted), `.` (learner) and `!` (learner
  /// awaiting promotion).
  var transcriptText: String {
    let parts = members.map { member in
      switch member.suffrage {
      case .voter: "\(member.id)"
      case .incoming: "\(member.id)+"
      case .outgoing: "\(member.id)-"
      case .demoted: "\(member.id)~"
      case .learner: "\(member.id)."
      case .joining: "\(member.id)!"
      }
    }
    return parts.joined(separator: " ")
  }
}

extension MembershipChange {
  fileprivate var transcriptText: String {
    func list(_ changes: [MemberChange]) -> String {
      changes.map { change in
        switch change {
        case .voter(let member): "+\(member.id)"
        case .learner(let member): ".\(member.id)"
        case .joining(let member): "!\(member.id)"
        case .remove(let id): "-\(id)"
        case .address(let id, _): "@\(id)"
        }
      }.joined(separator: " ")
    }
    return switch self {
    case .change(let changes): list(changes)
    case .joint(let changes, let transition): "\(list(changes)) joint \(transition)"
    case .leaveJoint: "leave joint"
    }
  }
}

extension RequestOutcome {
  var transcriptText: String {
    switch self {
    case .done(let position): "done \(position)"
    case .rejected(let reason): "rejected: \(reason.transcriptText)"
    case .unknown: "unknown"
    }
  }
}

extension RejectionReason {
  var transcriptText: String {
    switch self {
    case .unexpectedIndex(let last): "the last entry is \(last)"
    case .notLeader(let hint): "not leader\(hint.map { ", try \($0)" } ?? "")"
    case .overloaded(let pending, let limit, _): "overloaded, \(pending) pending (limit \(limit))"
    case .fenced(let current): "fenced in term \(current)"
    case .transferring(let target): "transferring to \(target)"
    case .leaderNotReady: "leader not ready"
    case .changePending(let index): "change pending at \(index)"
    case .invalidChange(let error): "invalid: \(error)"
    case .noSuchVoter(let id): "\(id) is not an eligible voter"
    case .timedOut: "timed out"
    case .halted: "halted"
    case .tooLarge(let bytes, let limit): "too large, \(bytes) bytes (limit \(limit))"
    case .tooManyEntries(let entries, let limit): "too many entries, \(entries) (limit \(limit))"
    case .malformed: "malformed"
    case .noSpace: "no space"
    case .reclaimingSpace: "reclaiming space"
    case .tooLargeForDisk: "too large for the disk"
    }
  }
}

extension Envelope {
  var transcriptText: String { "[term \(term)] \(message.transcriptText)" }
}

extension Message {
  fileprivate var transcriptText: String {
    switch self {
    case .preVote(let request): "pre-vote request for term \(request.term), last \(request.last)"
    case .preVoteReply(let reply):
      "pre-vote \(reply.isGranted ? "granted" : "rejected") for term \(reply.term)"
    case .vote(let request):
      "vote request for term \(request.term), last \(request.last)"
        + (request.isTransfer ? ", transfer" : "")
    case .voteReply(let reply):
      "vote \(reply.isGranted ? "granted" : "rejected") for term \(reply.term)"
    case .append(let request):
      (request.entries.map { "entries \($0.transcriptText)" } ?? "heartbeat")
        + " prev \(request.previous) commit \(request.commit)"
        + (request.round > 0 ? " round \(request.round)" : "")
        + (request.epoch.boot == nil ? " boot unknown" : "")
    case .appendReply(let reply):
      reply.result.transcriptText + (reply.round > 0 ? " round \(reply.round)" : "")
    case .chunk(let chunk):
      "\(chunk.file.transcriptText) bytes \(chunk.offset)..<\(chunk.offset + chunk.bytes)"
    case .chunkReply(let reply): reply.received.map { "received \($0) bytes" } ?? "file declined"
    case .timeoutNow: "timeout now"
    case .read: "read-index request"
    case .readReply(let reply): "read-index \(reply.index.map { "\($0)" } ?? "rejected")"
    case .propose(let request): "forward request \(request.proposal.id.rawValue)"
    case .proposeReply(let reply): "request \(reply.id.rawValue) \(reply.outcome.transcriptText)"
    case .repair(let request): "repair request \(request.first)-\(request.last)"
    case .repairReply(let reply): "repair reply \(reply.first)"
    case .runtime: "runtime"
    }
  }
}

extension TransferFile {
  fileprivate var transcriptText: String {
    switch self {
    case .snapshot(let info): "snapshot \(info.position)"
    case .segment(let info): "segment after \(info.previous) through \(info.last)"
    }
  }
}

extension AppendReply.Result {
  fileprivate var transcriptText: String {
    switch self {
    case .matched(let index): "matched \(index)"
    case .rejected(let previous, let hint): "rejected \(previous), hint \(hint)"
    case .bootMismatch: "boot mismatch"
    case .staleTerm: "stale term"
    case .busy: "busy"
    case .entryLost(let index): "entry \(index) lost"
    }
  }
}
