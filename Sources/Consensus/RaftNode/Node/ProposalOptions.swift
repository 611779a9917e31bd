package import LogFormat

/// The kind of a proposal's entries, and the conditions under which the leader accepts them. See
/// the properties of `Proposal`.
package struct ProposalOptions: Hashable, Sendable {
  package var fence: Term?
  package var expectedLastIndex: LogIndex?
  package var kind: EntryKind
  package var freesSpace: Bool
  /// Whether the entries repeat data that is in the log. Such entries may exceed
  /// `EngineOptions.entryBytesMax`, which may have been higher when the data was accepted.
  package var isCopy = false

  package init(
    fence: Term? = nil, expectedLastIndex: LogIndex? = nil, kind: EntryKind = .data,
    freesSpace: Bool = false
  ) {
    self.fence = fence
    self.expectedLastIndex = expectedLastIndex
    self.kind = kind
    self.freesSpace = freesSpace
  }
}
