import LogFormat

/// Up to 128 consecutive records of a stream, at about five bytes each.
///
/// Each record after the first is encoded as five LEB128 integers, relative to its predecessor:
///
/// 1. The difference of the milliseconds.
/// 2. The sequence number, or its difference if the milliseconds are equal.
/// 3. The signed difference of the log index. Cleaning can give older records higher indices.
/// 4. The signed offset, from the end of the predecessor if both are in the same entry.
/// 5. The signed difference of the size.
struct RecordChunk: Sendable {
  static let countMax = 128

  private(set) var first: StreamRecord
  private(set) var last: StreamRecord
  /// The encoded records after `first` begin at `start`.
  private var encoded: [UInt8] = []
  private var start = 0
  private(set) var count = 1
  private(set) var bodyBytes: Int
  /// Bounds on the log indexes of the records. They are not tightened when records are removed.
  private(set) var indexMin: LogIndex
  private(set) var indexMax: LogIndex

  init(_ record: StreamRecord) {
    (first, last) = (record, record)
    bodyBytes = Int(record.location.size)
    (indexMin, indexMax) = (record.location.index, record.location.index)
  }

  /// Returns `nil` if there are no records.
  init?(_ records: [StreamRecord]) {
    guard let first = records.first else { return nil }
    self.init(first)
    for record in records.dropFirst() { append(record) }
    releaseSpareCapacity()
  }

  var memoryBytes: Int { 160 + encoded.count - start }
  /// The encoding of the records after `first`.
  var deltas: ArraySlice<UInt8> { encoded[start...] }
  var records: Records { Records(first: first, encoded: encoded, offset: start) }

  mutating func append(_ record: StreamRecord) {
    precondition(record.id > last.id, "stream IDs must increase")
    let (id, new, old) = (record.id, record.location, last.location)
    let isSameTime = id.milliseconds == last.id.milliseconds
    write(id.milliseconds - last.id.milliseconds)
    write(isSameTime ? id.sequence - last.id.sequence : id.sequence)
    write(signed: Int64(truncatingIfNeeded: new.index &- old.index))
    write(signed: Int64(new.offset) - (new.index == old.index ? old.end : 0))
    write(signed: Int64(new.size) - Int64(old.size))
    (last, count) = (record, count + 1)
    bodyBytes += Int(new.size)
    (indexMin, indexMax) = (min(indexMin, new.index), max(indexMax, new.index))
  }

  /// Removes the first record, which must not be the only one.
  mutating func removeFirst() {
    bodyBytes -= Int(first.location.size)
    (first, start) = records.second()
    count -= 1
    if start > 256, start > encoded.count / 2 { releaseSpareCapacity() }
  }

  mutating func releaseSpareCapacity() {
    (encoded, start) = (start == 0 ? encoded.withoutSpareCapacity : Array(deltas), 0)
  }

  private mutating func write(signed value: Int64) {
    write(UInt64(bitPattern: value &<< 1 ^ value >> 63))
  }

  private mutating func write(_ value: UInt64) {
    var value = value
    while value >= 0x80 {
      encoded.append(UInt8(truncatingIfNeeded: value) | 0x80)
      value >>= 7
    }
    encoded.append(UInt8(value))
  }

  /// Decodes records. It never traps, so it can also be used to validate a snapshot.
  struct Records: Sequence, IteratorProtocol {
    private var current: StreamRecord
    private var hasStarted = false
    private let encoded: [UInt8]
    private var offset: Int

    init(first: StreamRecord, encoded: [UInt8], offset: Int = 0) {
      (current, self.encoded, self.offset) = (first, encoded, offset)
    }

    @inline(__always)
    mutating func next() -> StreamRecord? {
      guard exchange(&hasStarted, with: true) else { return current }
      guard offset < encoded.count else { return nil }
      let (id, old) = (current.id, current.location)
      let (time, sequence) = (read(), read())
      let index = old.index &+ UInt64(truncatingIfNeeded: readSigned())
      let start = readSigned() &+ (index == old.index ? old.end : 0)
      let size = readSigned() &+ Int64(old.size)
      current = StreamRecord(
        id: StreamID(id.milliseconds &+ time, time == 0 ? id.sequence &+ sequence : sequence),
        location: RecordLocation(
          index: index, offset: UInt32(truncatingIfNeeded: start),
          size: UInt32(truncatingIfNeeded: size)))
      return current
    }

    /// Returns the second record and the offset of the third.
    fileprivate consuming func second() -> (StreamRecord, offset: Int) {
      hasStarted = true
      return (next()!, offset)
    }

    @inline(__always)
    private mutating func readSigned() -> Int64 {
      let value = read()
      return Int64(bitPattern: value >> 1 ^ (0 &- (value & 1)))
    }

    @inline(__always)
    private mutating func read() -> UInt64 {
      var (value, shift): (UInt64, UInt64) = (0, 0)
      while offset < encoded.count {
        let byte = encoded[offset]
        offset += 1
        value |= UInt64(byte & 0x7F) &<< shift
        if byte < 0x80 { break }
        shift &+= 7
      }
      return value
    }
  }
}

extension RecordLocation {
  fileprivate var end: Int64 { Int64(offset) + Int64(size) }
}
