import Synchronization

/// Counts the keys that the reads on this node have found and missed, for `INFO`.
package final class LookupCounts: Sendable {
  private let hitCount = Atomic(0)
  private let missCount = Atomic(0)

  package var hits: Int { hitCount.load(ordering: .relaxed) }
  package var misses: Int { missCount.load(ordering: .relaxed) }

  /// Counts the result of a lookup, and returns it.
  func record<Value>(_ value: Value?) -> Value? {
    if value == nil {
      missCount.add(1, ordering: .relaxed)
    } else {
      hitCount.add(1, ordering: .relaxed)
    }
    return value
  }
}
