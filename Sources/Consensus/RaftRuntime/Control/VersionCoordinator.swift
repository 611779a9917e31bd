import LogFormat
import Raft
import RaftNode

/// Raises the active version while this node is the leader.
///
/// Invariants:
/// - A version is proposed only if every member reported it at two consecutive checks, and replied
///   in between. A member that is down may return with an older program, so its report does not
///   count.
/// - No member is added that supports less than `versionForNewMembers`.
/// - All mutable state is confined to the event loop.
final class VersionCoordinator: @unchecked Sendable {
  private struct Check {
    let term: Term
    let time: Duration
    let commonVersion: Int
  }

  private var lastCheck: Check?
  /// The latest proposal that the log may contain. It may not have been applied yet.
  private var proposed: (term: Term, version: Int) = (0, 1)
  private let applier: Applier
  private let host: any NodeHost
  private let peers: PeerManager
  private let proposals: ProposalPipeline
  private let context: any NodeContext

  init(
    _ applier: Applier, host: any NodeHost, peers: PeerManager, proposals: ProposalPipeline,
    context: any NodeContext
  ) {
    self.applier = applier
    self.host = host
    self.peers = peers
    self.proposals = proposals
    self.context = context
  }

  /// Starts the checks. Call this before the node's first step.
  func start(_ member: OpenMember) {
    // A founder or a sole member already knows all versions. Its first no-op entry activates the
    // lowest, so that no request finds the state before its migrations.
    let status = peers.status(of: member)
    let recorded = status.last.index == 0 ? (host as? any SharedHost)?.plan.foundingVersion : nil
    if let version = status.commonVersion(on: host) ?? recorded, version > 1 {
      member.openingEntries.append(.version(min(version, applier.supportedVersion)))
    }
    check()
  }

  /// The highest version that the log may activate, or nil unless this node is a leader that has
  /// applied the entries of earlier terms.
  func versionForNewMembers(_ member: OpenMember) -> Int? {
    let term = member.node.term
    guard member.node.roleKind == .leader, member.node.hasAppliedEntryOfCurrentTerm else {
      return nil
    }
    return max(applier.activeVersion, proposed.term == term ? proposed.version : 1)
  }

  private func check() {
    guard let member = context.stage.member, applier.activeVersion < applier.supportedVersion else {
      return
    }
    let status = peers.status(of: member)
    context.repeatTask(after: status.electionTimeout) { [self] in check() }
    let previous = lastCheck.take()
    guard let current = versionForNewMembers(member), let version = status.commonVersion(on: host),
      version > current
    else { return }
    lastCheck = Check(term: status.term, time: host.now, commonVersion: version)
    guard let previous, previous.term == status.term, previous.commonVersion == version,
      member.node.haveAllPeersReplied(after: previous.time)
    else { return }
    propose(version, in: status.term)
  }

  private func propose(_ version: Int, in term: Term) {
    let earlier = exchange(&proposed, with: (term, version))
    let item = ProposalQueue.Item([.version(version)], fence: term) { [self] outcome in
      // For example, the disks are full. A later check tries again.
      guard case .rejected = outcome else { return }
      host.execute { [self] in if proposed == (term, version) { proposed = earlier } }
    }
    proposals.submit(item, context: context)
  }
}

extension Status {
  /// The highest version that all members support, or nil if one of them has not reported. The
  /// hosts that have yet to join a group count too, because they could never join a newer one.
  func commonVersion(on host: any NodeHost) -> Int? {
    let planned = (host as? any SharedHost)?.plan.hosts ?? []
    guard planned.allSatisfy({ supportedVersions[$0] != nil }) else { return nil }
    let versions = members.compactMap { supportedVersions[$0.id] }
    return versions.count == members.count ? versions.min() : nil
  }
}
