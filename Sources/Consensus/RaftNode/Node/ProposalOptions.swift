package import LogFormat

/// The kind of a proposal's entries, and the conditions under which the leader accepts them. See
/// the properties of `Proposal`.
package struct ProposalOptions: Hashable, Sendable {
  package var fence: Term?
  package var expectedLastIndex: LogIndex?
  package var kind: EntryKind
  package var spaceUse: SpaceUse
  package var stateBytes = 0
  /// Whether `stateBytes` limits batching, because the leader admits or rejects a batch as a whole.
  package var isSpaceShort = false

  package init(
    fence: Term? = nil, expectedLastIndex: LogIndex? = nil, kind: EntryKind = .data,
    spaceUse: SpaceUse = .growth
  ) {
    self.fence = fence
    self.expectedLastIndex = expectedLastIndex
    self.kind = kind
    self.spaceUse = spaceUse
  }
}
