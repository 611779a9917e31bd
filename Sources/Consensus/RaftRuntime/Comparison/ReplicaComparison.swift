public import LogFormat

/// The result of `ClusterNode.verifyReplicas()`. Each member, including the learners, is in exactly
/// one of `agreeing`, `differing` and `unanswered`.
public struct ReplicaComparison: Hashable, Sendable, CustomStringConvertible {
  /// The index of the entry at which the states were compared.
  public let index: LogIndex
  /// The members with the state that more than half of the answers have, in ascending order.
  public private(set) var agreeing: [NodeID] = []
  /// The other members that answered, in ascending order. If no state has a majority, as when two
  /// members disagree, these are all members that answered.
  public private(set) var differing: [NodeID] = []
  /// The members that were not compared, each with a human-readable reason.
  public private(set) var unanswered: [NodeID: String] = [:]

  /// Whether every member answered, and all have the same state.
  public var isConsistent: Bool { differing.isEmpty && unanswered.isEmpty }

  /// Judges the final answers, which are in the order of the members' IDs.
  package init(index: LogIndex, answers: [(member: NodeID, answer: DigestAnswer)]) {
    self.index = index
    var digests: [(member: NodeID, value: UInt64, basis: String)] = []
    for (member, answer) in answers {
      switch answer {
      case .digest(let value, let basis): digests.append((member, value, basis))
      case .failure(let reason): unanswered[member] = reason
      case .pending: preconditionFailure("node \(member) has not given its final answer")
      }
    }
    // A new version of a program may hash the same state differently, so a digest with an uncommon
    // basis counts only if it equals one with the most common basis.
    let bases = digests.map(\.basis)
    let common = bases.max { a, b in bases.count { $0 == a } < bases.count { $0 == b } } ?? ""
    let comparable = Set(digests.filter { $0.basis == common }.map(\.value))
    let values = digests.map(\.value).filter(comparable.contains)
    for (member, value, basis) in digests {
      if !comparable.contains(value) {
        unanswered[member] = "its digest (\(basis)) is not comparable with the others (\(common))"
      } else if 2 * values.count(where: { $0 == value }) > values.count {
        agreeing.append(member)
      } else {
        differing.append(member)
      }
    }
  }

  /// One line that names all members.
  public var description: String {
    let groups = [("agreeing", agreeing), ("differing", differing)].filter { !$1.isEmpty }
    let parts =
      groups.map { "\($0) nodes: \($1.map(String.init).joined(separator: ", "))" }
      + unanswered.sorted { $0.key < $1.key }.map { "no answer from node \($0): \($1)" }
    return (["replicas compared at index \(index)"] + parts).joined(separator: "; ")
  }
}
