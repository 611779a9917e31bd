// TermRuns: the terms of entries that follow each other, as runs.
//
// What must always hold: the first run is in the value itself, and the rest behind it. Nearly always there is one, as one
// node leads for long, and it takes no memory of its own. Others look at it without a call.

/// Which terms consecutive entries have: a run for each.
@frozen
public struct TermRuns: Hashable, Sendable {
  @usableFromInline var head: TermRun?
  @usableFromInline var rest: [TermRun] = []

  @inlinable public init() {}

  @inlinable public init(_ runs: some Sequence<TermRun>) {
    for run in runs { append(run) }
  }

  @inlinable public mutating func append(_ run: TermRun) {
    if head == nil { head = run } else { rest.append(run) }
  }
}

extension TermRuns: RandomAccessCollection, MutableCollection {
  @inlinable public var startIndex: Int { 0 }
  @inlinable public var endIndex: Int { head == nil ? 0 : rest.count + 1 }

  @inlinable public subscript(i: Int) -> TermRun {
    get {
      guard i == 0, let head else { return rest[i - 1] }
      return head
    }
    set {
      precondition(indices.contains(i), "no such run")
      if i == 0 { head = newValue } else { rest[i - 1] = newValue }
    }
  }
}

extension TermRuns: ExpressibleByArrayLiteral {
  @inlinable public init(arrayLiteral runs: TermRun...) { self.init(runs) }
}
