// SnapshotRequests: who waits for a snapshot of the state machine.
//
// What must always hold: one is taken at a time; who asks meanwhile gets the next one, which has everything in it that
// was applied when they asked.

import LogFormat

struct SnapshotRequests {
  /// Those who wait for the one that is being taken, and what is its last entry, as soon as that is known.
  private var current: (index: LogIndex?, replies: [Reply<LogIndex>])?
  private var next: [Reply<LogIndex>] = []
  /// True if one is to be taken though nobody waits for it; one that is being taken will do.
  var isDue = false {
    didSet { if current != nil { isDue = false } }
  }
  /// The state that is to be written; there only while the node decides about it.
  private var capture: StateCapture?
  /// What last went wrong with one.
  var trouble = "there is nothing to take a snapshot of"

  mutating func add(_ reply: Reply<LogIndex>) { next.append(reply) }

  /// - Returns: true if one is to be captured now.
  mutating func begin() -> Bool {
    guard current == nil, isDue || !next.isEmpty else { return false }
    isDue = false
    current = (nil, next)
    next = []
    return true
  }

  /// True if somebody waits for the one that is being taken.
  var isAsked: Bool { current?.replies.isEmpty == false }

  /// None is taken, and nobody waits for it.
  mutating func decline() { current = nil }

  mutating func captured(_ capture: @escaping StateCapture, at index: LogIndex) {
    current?.index = index
    self.capture = capture
  }

  mutating func takeCapture() -> StateCapture? { capture.take() }

  /// Tells those whose snapshot is kept, or is not and never will be.
  ///
  /// - Parameter kept: the last entry of the newest snapshot.
  mutating func look(kept: LogIndex?, isTaking: Bool) {
    // One of the same entries may be there already, and damaged.
    guard !isTaking, let current, let index = current.index else { return }
    if let kept, kept >= index {
      for reply in current.replies { reply.succeed(kept) }
      self.current = nil
    } else {
      fail(ReplicatedLogError(.storage, "no snapshot was kept: \(trouble)"))
    }
  }

  mutating func fail(_ error: ReplicatedLogError) {
    for reply in current?.replies ?? [] { reply.fail(error) }
    current = nil
  }

  mutating func end() {
    fail(.stopped)
    for reply in next { reply.fail(.stopped) }
    next = []
  }
}
