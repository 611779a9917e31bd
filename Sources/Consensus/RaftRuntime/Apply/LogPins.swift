package import LogFormat
import RaftNode

/// Delays the compaction of entries that a reader still needs. See `NodeHandle.pinEntries(from:)`.
package struct LogPin: Sendable {
  fileprivate let pins: LogPins
  fileprivate let id: UInt64

  /// Lets compaction continue. Does nothing if the pin has been released or has expired.
  package func release() { pins.release(id) }

  /// Lets compaction continue up to `index`. Call this on the event loop.
  package func advance(to index: LogIndex) { pins.pins[id]?.index = index }
}

/// The pins of a node.
///
/// Taking and releasing a pin take constant time. The node learns of a lower pinned index at once,
/// and of a higher one at the next sweep. All mutable state is confined to the event loop.
final class LogPins: @unchecked Sendable {
  /// The longest time for which a pin delays compaction.
  private static let lifetime = Duration.seconds(60)
  private static let sweepInterval = Duration.milliseconds(100)

  private let host: any NodeHost
  fileprivate var pins: [UInt64: (index: LogIndex, deadline: Duration)] = [:]
  private var lastID: UInt64 = 0
  private var isSweepScheduled = false

  init(host: any NodeHost) { self.host = host }

  func pin(from index: LogIndex, context: some NodeContext) -> LogPin {
    lastID += 1
    if let member = context.stage.member {
      pins[lastID] = (index, host.now + Self.lifetime)
      member.firstPinned = min(member.firstPinned, max(index, 1))
      if !isSweepScheduled { scheduleSweep(context) }
    }
    return LogPin(pins: self, id: lastID)
  }

  fileprivate func release(_ id: UInt64) {
    if host.isOnLoop { pins[id] = nil } else { host.execute { [self] in pins[id] = nil } }
  }

  private func scheduleSweep(_ context: some NodeContext) {
    isSweepScheduled = true
    host.execute(at: host.now + Self.sweepInterval) { [self] in
      isSweepScheduled = false
      guard let member = context.stage.member else { return }
      let now = host.now
      pins = pins.filter { $0.value.deadline > now }
      if !pins.isEmpty { scheduleSweep(context) }
      let first = max(pins.values.lazy.map(\.index).min() ?? .max, 1)
      if exchange(&member.firstPinned, with: first) < first { context.step(.unpinned) }
    }
  }
}
