import RESPCodec

/// An `XRANGE` or `XREVRANGE` command, which reads the entries from `first` through `last`.
package struct StreamRange: Hashable, Sendable {
  package var key: [UInt8]
  package var first: StreamID
  package var last: StreamID
  /// The maximum number of entries to return, or `nil` for no limit.
  package var count: Int64?
  /// Whether to return the newest entry first.
  package var isReversed: Bool
}

extension StreamRange {
  init(_ arguments: inout Arguments, isReversed: Bool) throws(CommandError) {
    self.isReversed = isReversed
    key = arguments.next()
    var bounds = [arguments.next(), arguments.next()]
    if isReversed { bounds.reverse() }
    (first, last) = (try StreamID(rangeStart: bounds[0]), try StreamID(rangeEnd: bounds[1]))
    while !arguments.isAtEnd {
      guard arguments.consumeOption("COUNT") else { throw .syntax }
      count = try arguments.nextInteger()
    }
  }
}

extension Keyspace {
  func execute(_ range: StreamRange, _ budget: inout ReadBudget) throws(CommandError) -> Reply {
    guard let stream = try lookups.record(stream(range.key)) else { return .array([]) }
    if let count = range.count, count <= 0 { return .nullArray }
    guard range.first <= range.last else { return .array([]) }
    return try select(
      range.first...range.last, of: stream, limit: Int(range.count ?? .max),
      isReversed: range.isReversed, &budget
    ).reply
  }

  /// Creates a `RecordList` for a read, and charges it to `budget`.
  func select(
    _ range: ClosedRange<StreamID>, of stream: RecordStream, limit: Int, bytesMax: Int = .max,
    isReversed: Bool = false, _ budget: inout ReadBudget
  ) throws(CommandError) -> RecordList {
    // The chunks at the ends of the range are decoded, and those in between are only shared.
    let (decodingSteps, recordsPerStep) = (8, 4 * RecordChunk.countMax)
    let list = RecordList(
      stream, in: range, limit: min(limit, budget.elementsMax(perStep: recordsPerStep)),
      bytesMax: bytesMax, isReversed: isReversed)
    try budget.spend(steps: decodingSteps + list.count / recordsPerStep)
    budget.bytes -= list.estimatedSize
    return list
  }
}
