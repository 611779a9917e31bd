/// The run-length encoded terms of consecutive log entries.
///
/// Leader changes are rare, so most values contain a single run. The first run is stored inline to
/// avoid a heap allocation, and the accessors are inlinable to avoid cross-module calls.
@frozen
public struct TermRuns: Hashable, Sendable {
  @usableFromInline var head: TermRun?
  @usableFromInline var rest: [TermRun] = []

  /// Creates an empty collection.
  @inlinable public init() {}

  /// Creates a collection from runs in log order.
  @inlinable public init(_ runs: some Sequence<TermRun>) {
    for run in runs { append(run) }
  }

  /// Appends a run without checking its order or merging it with the previous run.
  @inlinable public mutating func append(_ run: TermRun) {
    if head == nil { head = run } else { rest.append(run) }
  }
}

extension TermRuns: RandomAccessCollection, MutableCollection {
  /// The position of the first run, which is always 0.
  @inlinable public var startIndex: Int { 0 }
  /// The position after the last run.
  @inlinable public var endIndex: Int { head == nil ? 0 : rest.count + 1 }

  /// Accesses the run at zero-based position `i`, which is not a log index.
  @inlinable public subscript(i: Int) -> TermRun {
    get {
      guard i == 0, let head else { return rest[i - 1] }
      return head
    }
    set {
      precondition(indices.contains(i), "term run index out of range")
      if i == 0 { head = newValue } else { rest[i - 1] = newValue }
    }
  }
}

extension TermRuns: ExpressibleByArrayLiteral {
  /// Creates a collection from an array literal of runs in log order.
  @inlinable public init(arrayLiteral runs: TermRun...) { self.init(runs) }
}
