public import LogFormat

/// A change to one member of a configuration.
///
/// Changes are idempotent. If a `Member` refers to an existing member, a non-empty address replaces
/// the current address and an empty one leaves it unchanged.
public enum MemberChange: Hashable, Sendable {
  /// Adds a voter or promotes a learner.
  case voter(Member)
  /// Adds a learner or demotes a voter.
  case learner(Member)
  /// Adds a learner that is promoted automatically once it has caught up.
  ///
  /// If `Member.replaced` is set, the promotion also removes that node. If the member is already a
  /// voter, it remains one.
  case joining(Member)
  /// Removes a member.
  case remove(NodeID)
  /// Updates a member's address.
  case address(NodeID, String)
}

extension Configuration {
  /// Returns the configuration that results from applying `changes` without joint consensus.
  ///
  /// At most one voter may be added or removed, so that the old and new majorities overlap (Raft
  /// dissertation 4.1).
  ///
  /// - Throws: `ConfigurationError` if this configuration is joint, if more than one voter changes,
  ///   or if the result is invalid.
  public func applying(_ changes: [MemberChange]) throws(ConfigurationError) -> Configuration {
    guard !isJoint else {
      throw ConfigurationError(
        .alreadyJoint,
        "cannot apply a simple change to a joint configuration; leave joint consensus first")
    }
    let next = try applyingUnvalidated(changes)
    try next.validate()
    let changedVoters = Self.changedVoterCount(quorum.incoming, next.quorum.incoming)
    guard changedVoters <= 1 else {
      throw ConfigurationError(
        .needsJoint, "changing \(changedVoters) voters at once requires a joint configuration")
    }
    return next
  }

  /// Returns the joint configuration for `changes`, which may affect any number of voters (Raft
  /// dissertation 4.3).
  ///
  /// - Throws: `ConfigurationError` if this configuration is empty or already joint, or if the
  ///   result is invalid.
  public func enteringJoint(
    _ changes: [MemberChange], transition: JointTransition
  ) throws(ConfigurationError) -> Configuration {
    guard !isJoint else {
      throw ConfigurationError(.alreadyJoint, "the configuration is already joint")
    }
    guard !quorum.incoming.isEmpty else {
      throw ConfigurationError(
        .noVoters, "a configuration without voters cannot enter joint consensus")
    }
    let target = try applyingUnvalidated(changes)
    var next = self
    next.joint = transition
    next.members = Self.merged(members, target.members)
    try next.validate()
    return next
  }

  /// Returns the non-joint configuration that results from leaving joint consensus.
  ///
  /// - Throws: `ConfigurationError` if this configuration is not joint.
  public func leavingJoint() throws(ConfigurationError) -> Configuration {
    guard isJoint else {
      throw ConfigurationError(.notJoint, "there is no joint configuration to leave")
    }
    var next = self
    next.joint = nil
    next.members = members.compactMap { member in
      member.suffrage.afterLeavingJoint.map { suffrage in
        var member = member
        member.suffrage = suffrage
        return member
      }
    }
    try next.validate()
    return next
  }

  /// Applies `changes` in order. The caller must validate the result.
  private func applyingUnvalidated(_ changes: [MemberChange]) throws(ConfigurationError)
    -> Configuration
  {
    var next = self
    for change in changes {
      switch change {
      case .voter(let member): try next.upsert(member, as: .voter)
      case .learner(let member): try next.upsert(member, as: .learner)
      case .joining(let member): try next.upsert(member, as: .joining)
      case .remove(let id):
        next.members.removeAll { $0.id == id }
        // If a joining member was meant to replace the removed node, cancel the replacement.
        // Otherwise, promoting that member could remove a different node that has reused the ID.
        for i in next.members.indices where next.members[i].replaced == id {
          next.members[i].replaced = nil
        }
      case .address(let id, let address):
        if let i = next.memberIndex(of: id) { next.members[i].address = address }
      }
    }
    // Votes and acknowledgements are counted by ID, so a single change must not remove an ID and
    // add it back with a different incarnation.
    for member in next.members {
      if let old = self[member.id], old.incarnation != member.incarnation {
        throw ConfigurationError(old, conflictsWith: member)
      }
    }
    return next
  }

  private mutating func upsert(
    _ member: Member, as suffrage: Suffrage
  ) throws(ConfigurationError) {
    guard member.id != 0 else {
      throw ConfigurationError(.malformed, "member ID must not be 0")
    }
    if let i = memberIndex(of: member.id) {
      guard members[i].incarnation == member.incarnation else {
        throw ConfigurationError(members[i], conflictsWith: member)
      }
      if suffrage != .joining || members[i].suffrage != .voter {
        members[i].suffrage = suffrage
        members[i].replaced = suffrage == .joining ? member.replaced : nil
      }
      if !member.address.isEmpty { members[i].address = member.address }
      return
    }
    var member = member
    member.suffrage = suffrage
    if suffrage != .joining { member.replaced = nil }
    members.insert(member, at: members.firstIndex { $0.id > member.id } ?? members.endIndex)
  }

  /// Merges two sorted member lists and assigns each member its suffrage during joint consensus.
  private static func merged(_ old: [Member], _ new: [Member]) -> [Member] {
    var merged: [Member] = []
    var (i, j) = (0, 0)
    while i < old.count || j < new.count {
      let before = i < old.count && (j == new.count || old[i].id <= new[j].id) ? old[i] : nil
      let after = j < new.count && (i == old.count || new[j].id <= old[i].id) ? new[j] : nil
      if before != nil { i += 1 }
      if after != nil { j += 1 }
      guard var member = after ?? before,
        let suffrage = jointSuffrage(from: before?.suffrage, to: after?.suffrage)
      else { continue }
      member.suffrage = suffrage
      if suffrage != .joining { member.replaced = nil }
      merged.append(member)
    }
    return merged
  }

  /// Returns a member's suffrage during joint consensus. Returns `nil` for a removed learner, which
  /// is not part of any quorum and can be dropped immediately.
  private static func jointSuffrage(from old: Suffrage?, to new: Suffrage?) -> Suffrage? {
    switch (old == .voter, new) {
    case (true, .voter?): .voter
    case (true, nil): .outgoing
    case (true, _?): .demoted
    case (false, .voter?): .incoming
    case (false, nil): nil
    case (false, let other?): other
    }
  }

  /// Returns the size of the symmetric difference of two voter sets.
  private static func changedVoterCount(_ a: Majority, _ b: Majority) -> Int {
    a.voters.count { !b.voters.contains($0) } + b.voters.count { !a.voters.contains($0) }
  }
}

extension ConfigurationError {
  fileprivate init(_ known: Member, conflictsWith member: Member) {
    self.init(
      .incarnationMismatch,
      "member \(member.id) has incarnation \(known.incarnation), not \(member.incarnation); "
        + "remove the existing member in a separate change first")
  }
}
