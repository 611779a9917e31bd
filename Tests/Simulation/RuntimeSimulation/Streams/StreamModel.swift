import RESPCodec
import RESPKeyspace

/// The clients' knowledge of one stream, against which every returned record is checked.
///
/// Requests are concurrent and some have unknown outcomes, so the model does not know the exact
/// contents. It knows the records that must exist, and those that must not. Each record has a
/// unique number, which determines its body.
///
/// - IDs ascend. An append takes effect at most once, and never if it was rejected.
/// - Each body is the one appended under its ID.
/// - A record is missing only if a request may have removed it, and then never returns.
final class StreamModel {
  private struct Record {
    let number: Int
    /// The first moment at which the record was known to be committed.
    let confirmed: Moment
    /// The first moment at which the record was known to be removed.
    var removed: Moment?
  }

  /// The lowest limits that any trim or retention policy has requested.
  struct Limits {
    var length = Int.max
    var bytes = Int.max
    var ageMilliseconds = Int.max
    var firstID = StreamID.min
    var deleted: Set<StreamID> = []
  }

  let key: String
  var limits = Limits()
  private let oracle: RuntimeOracle
  private let clocks: WallClocks
  private var records: [StreamID: Record] = [:]
  /// The IDs of all committed records that a client has seen, in ascending order.
  private(set) var ids: [StreamID] = []
  /// The size of the data of each record, indexed by its number.
  private var sizes: [Int] = []
  /// The numbers of the records that may be committed, but that no client has seen.
  private var unresolved: Set<Int> = []

  init(_ key: String, _ oracle: RuntimeOracle, _ clocks: WallClocks) {
    (self.key, self.oracle, self.clocks) = (key, oracle, clocks)
  }

  func fail(_ description: String) { oracle.recordViolation("stream \(key): \(description)") }

  /// The fields and values of a record. No two records have the same data at any offset.
  func body(of number: Int) -> [String] {
    let word = "\(key)\(number)."
    let data = String(repeating: word, count: sizes[number] / word.utf8.count)
    return ["n", "\(number)", "data", data]
  }

  /// The size of a record, as `XRETENTION` counts it.
  private func bytes(of number: Int) -> Int { sizes[number] + 40 }

  // MARK: Appends

  /// Returns the number of a new record with about `size` bytes.
  func beginAppend(size: Int) -> Int {
    sizes.append(size)
    unresolved.insert(sizes.count - 1)
    return sizes.count - 1
  }

  func endAppend(of number: Int, began: Moment, _ response: RedisServers.Response) throws {
    switch response {
    case .unknown: break
    case .rejected:
      if unresolved.remove(number) == nil { fail("the append of record \(number) was rejected") }
    case .reply(let reply):
      let id = try reply.streamID
      if let last = ids.last(where: { records[$0]!.confirmed < began }), id <= last {
        fail("record \(id) was appended after record \(last)")
      }
      confirm(number, at: id)
    }
  }

  private func confirm(_ number: Int, at id: StreamID) {
    if let record = records[id] {
      if record.number != number { fail("\(id) is both record \(record.number) and \(number)") }
      return
    }
    guard unresolved.remove(number) != nil else {
      return fail("record \(number) at \(id) is a duplicate, or its append was rejected")
    }
    records[id] = Record(number: number, confirmed: oracle.tick())
    ids.insert(id, at: ids.lastIndex { $0 < id }.map { $0 + 1 } ?? 0)
  }

  // MARK: Removals

  /// Returns whether a request so far may have removed a record.
  func mayBeRemoved(_ id: StreamID) -> Bool {
    if id < limits.firstID || limits.deleted.contains(id) { return true }
    if clocks.latestTime - Int(id.milliseconds) >= limits.ageMilliseconds { return true }
    let later = ids.reversed().prefix { $0 > id }.map { records[$0]!.number } + unresolved
    let own = records[id].map { bytes(of: $0.number) } ?? 0
    return later.count >= limits.length || later.reduce(own) { $0 + bytes(of: $1) } > limits.bytes
  }

  func isAnyRemoved(of numbers: Set<Int>) -> Bool {
    records.values.contains { $0.removed != nil && numbers.contains($0.number) }
  }

  /// Notes that a committed record no longer exists, which a request must justify.
  func observeRemoval(of id: StreamID) {
    guard records[id]?.removed == nil else { return }
    if !mayBeRemoved(id) { fail("record \(id) is missing, but no request has removed it") }
    records[id]?.removed = oracle.tick()
  }

  // MARK: Reads

  /// Checks the records in the reply to a request, and returns their IDs.
  ///
  /// - Parameter allowsDeleted: Whether a record may have a nil body.
  func observe(_ reply: Reply, began: Moment, allowsDeleted: Bool = false) throws -> [StreamID] {
    try reply.elements.map { element in
      let parts = try element.elements(count: 2)
      let id = try parts[0].streamID
      if allowsDeleted, parts[1] == .null || parts[1] == .nullArray {
        observeRemoval(of: id)
        return id
      }
      let fields = try parts[1].elements(count: 4).map { try $0.string }
      guard let number = Int(fields[1]), sizes.indices.contains(number), fields == body(of: number)
      else {
        fail("record \(id) has a body that no client has appended: \(fields.map { $0.prefix(40) })")
        return id
      }
      confirm(number, at: id)
      if let removed = records[id]?.removed, removed < began {
        fail("record \(id) was returned after its removal")
      }
      return id
    }
  }

  /// Checks the reply to a read of at most `count` records, which starts at `start` and includes
  /// that ID. The reply must have no gaps.
  @discardableResult
  func observeRange(
    _ reply: Reply, from start: StreamID, count: Int = .max, isReversed: Bool = false,
    began: Moment
  ) throws -> [StreamID] {
    let returned = try observe(reply, began: began)
    let end = returned.count >= count ? returned.last! : isReversed ? .min : .max
    let range = min(start, end)...max(start, end)
    let (unique, order): (_, (StreamID, StreamID) -> Bool) = (Set(returned), isReversed ? (>) : (<))
    if returned != unique.sorted(by: order) || returned.count > count
      || returned.contains(where: { order($0, start) })
    {
      fail("a read of \(count) records from \(start) returned \(returned)")
    }
    for id in ids where range.contains(id) && !unique.contains(id) {
      if records[id]!.confirmed < began { observeRemoval(of: id) }
    }
    return returned
  }
}
