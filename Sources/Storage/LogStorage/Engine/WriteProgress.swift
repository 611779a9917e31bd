import LogFormat

/// Tracks how much of the log is written and how much is durable, by entry index and by ticket.
///
/// Invariant: neither durable value exceeds its written counterpart.
struct WriteProgress: ~Copyable {
  /// The index of the last entry written, whether or not it is synced.
  private(set) var writtenIndex: LogIndex
  /// The index of the last entry synced.
  private(set) var durableIndex: LogIndex
  /// Every request through this ticket is written, unless it failed.
  private(set) var writtenTicket: Ticket = 0
  /// Every request through this ticket is durable, unless it failed.
  private(set) var durableTicket: Ticket = 0

  init(durableThrough index: LogIndex) {
    writtenIndex = index
    durableIndex = index
  }

  /// Records a write after which the log ends at `index`.
  ///
  /// If the write began with a truncation, entries after `truncation` are no longer durable.
  mutating func didWriteEntries(through index: LogIndex, truncatingAfter truncation: LogIndex?) {
    writtenIndex = index
    durableIndex = min(durableIndex, truncation ?? index)
  }

  /// Records that the entries after `index` were removed.
  mutating func didTruncate(after index: LogIndex) {
    didWriteEntries(through: index, truncatingAfter: index)
  }

  /// Records that a durable manifest edit moved the end of the log to `index`.
  mutating func didMoveEnd(to index: LogIndex) {
    writtenIndex = index
    durableIndex = index
  }

  /// Records that the requests through `ticket` are written, but not necessarily synced.
  mutating func didWriteRequests(through ticket: Ticket) { writtenTicket = ticket }

  /// Records that the requests through `ticket` are written and durable.
  mutating func didPersistRequests(through ticket: Ticket) {
    writtenTicket = ticket
    durableTicket = ticket
  }

  /// Records that everything written so far is durable.
  mutating func didSync() {
    durableIndex = writtenIndex
    durableTicket = writtenTicket
  }

  func checkInvariants() {
    precondition(durableIndex <= writtenIndex, "durable index exceeds written index")
    precondition(durableTicket <= writtenTicket, "durable ticket exceeds written ticket")
  }
}
