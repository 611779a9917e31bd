import Dispatch
import Synchronization

/// Frees large values on a background thread, like Redis's lazy freeing.
///
/// Freeing millions of keys takes seconds, during which the state machine would count as stalled.
/// The values are no longer part of the keyspace, so no command can observe the delay.
package final class BackgroundRelease: Sendable {
  /// The size from which a value is worth handing over.
  package static let bytesMin = 8 << 20
  private static let queue = DispatchQueue(label: "raftlog.release")

  /// Holds the only reference, so that the caller cannot end up releasing it last.
  private let value: Mutex<(any Sendable)?>

  /// Not inlined, so that the compiler's temporary copies end before the other thread can run.
  @inline(never)
  private init(_ take: () -> any Sendable) { value = Mutex(take()) }

  /// Frees the value that `take` moves out of its owner.
  package static func release(_ take: @autoclosure () -> any Sendable) {
    let holder = BackgroundRelease(take)
    queue.async { holder.value.withLock { $0 = nil } }
  }
}
