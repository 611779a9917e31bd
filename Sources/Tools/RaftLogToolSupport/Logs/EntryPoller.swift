package import LogFormat
package import LogIO
package import LogRecovery

/// Polls a log that another process is writing, and delivers its entries in order.
///
/// Entries are never skipped silently. Truncation, and trimming of unread entries, produce a
/// warning.
package struct EntryPoller {
  private var tailer: LogTailer
  /// The lowest index to deliver now, and the lowest after any truncation.
  private var from: (current: LogIndex, lowest: LogIndex)
  /// The first entry that was trimmed before it could be delivered.
  package private(set) var firstMissedIndex: LogIndex?
  private let onWarning: (String) -> Void

  /// The polling interval. File change notifications cannot be relied on for writes into
  /// preallocated space.
  private static let intervalMilliseconds: Int32 = 20

  /// Creates a poller for the log in `directory`.
  ///
  /// - Parameters:
  ///   - directory: The log directory.
  ///   - view: A recent view of the log.
  ///   - from: The lowest index to deliver, if there is one. It may be past the end of the log.
  ///   - start: Where to start without `from`. A truncation can move the poller further back.
  ///   - onWarning: Receives a message for each truncation or skipped range.
  package init(
    _ directory: any StorageDirectory, view: LogView, from: LogIndex?, start: LogIndex,
    onWarning: @escaping (String) -> Void
  ) {
    self.from = (from ?? start, from ?? 1)
    self.onWarning = onWarning
    tailer = LogTailer(
      directory, from: from ?? start, of: view,
      pause: { Pause.milliseconds(Self.intervalMilliseconds) })
  }

  /// Delivers entries until `onEntries` returns `false` or entry `last` has been trimmed. Calls
  /// `afterPoll` after each poll, so that the caller can flush its output.
  package mutating func run(
    through last: LogIndex = .max, afterPoll: () throws -> Void, onEntries: ([Entry]) throws -> Bool
  ) throws {
    while try poll(afterPoll, onEntries), firstMissedIndex == nil || tailer.nextIndex <= last {}
  }

  /// Delivers the available entries. Returns `false` if the caller asked to stop.
  private mutating func poll(
    _ afterPoll: () throws -> Void, _ onEntries: ([Entry]) throws -> Bool
  ) throws -> Bool {
    let (lowest, onWarning) = (self.from.lowest, onWarning)
    var (from, missed) = (self.from.current, firstMissedIndex)
    defer { (self.from.current, firstMissedIndex) = (from, missed) }
    var next = tailer.nextIndex
    var (shouldContinue, didDeliver) = (true, false)
    func skip(to first: LogIndex) {
      guard first > next, first > from else { return }
      missed = missed ?? max(next, from)
      onWarning(
        "a concurrent trim deleted unread \(RangeFormat.entries(max(next, from), first - 1))")
    }
    _ = try tailer.poll(
      onTruncation: { last in
        onWarning("the log was truncated after entry \(last)")
        next = last + 1
        from = max(min(from, next), lowest)
      },
      into: { entries in
        let first = entries[0].index
        skip(to: first)
        didDeliver = true
        next = entries.last!.index + 1
        let requested = first < from ? entries.filter { $0.index >= from } : entries
        shouldContinue = try requested.isEmpty || onEntries(requested)
        return shouldContinue
      })
    skip(to: tailer.nextIndex)
    try afterPoll()
    if !didDeliver, shouldContinue { Pause.milliseconds(Self.intervalMilliseconds) }
    return shouldContinue
  }
}
