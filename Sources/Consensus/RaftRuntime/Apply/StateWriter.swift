// StateWriter, StateReader: the state of a machine on its way into a snapshot, and out of one.
//
// What must always hold: no more than a block of it, or one record, is in memory on the way, however large it is; who
// reads gets what was written, or an error.

public import LogBuffers
import LogFormat
import LogRecovery
import RaftNode

/// Takes the bytes of a state, in pieces of any size.
public struct StateWriter: ~Copyable {
  private var block = ByteWriter(capacity: SnapshotEncoder.blockBytes)
  private let take: (Bytes) throws -> Void

  /// - Parameter take: is given one block after the other.
  init(_ take: @escaping (Bytes) throws -> Void) { self.take = take }

  /// - Throws: what keeps the snapshot from being written, such as a full disk: whoever captures ends with it.
  public mutating func write(_ bytes: Bytes) throws {
    var rest = bytes
    while !rest.isEmpty {
      let count = min(rest.count, SnapshotEncoder.blockBytes - block.count)
      block.bytes(rest[0..<count].span)
      rest = rest[count..<rest.count]
      if block.count == SnapshotEncoder.blockBytes { try flush() }
    }
  }

  /// Writes bytes that `StateReader.record` gives back as they are: with their count, 32 bits, in front.
  ///
  /// - Precondition: there are fewer than 4 GiB.
  public mutating func write(record: Bytes) throws {
    var count = ByteWriter(capacity: 4)
    count.u32(UInt32(record.count))
    try write(count.finish())
    try write(record)
  }

  mutating func flush() throws {
    guard block.count > 0 else { return }
    var full = ByteWriter(capacity: SnapshotEncoder.blockBytes)
    swap(&full, &block)
    try take(full.finish())
  }

  /// What a capture writes, all of it: for tests of a state machine, and for states that are small.
  public static func bytes(of capture: StateCapture) throws -> Bytes {
    let all = Collected()
    var writer = StateWriter { all.writer.bytes($0.span) }
    try capture(&writer)
    try writer.flush()
    return Bytes(copying: all.writer.span)
  }

  private final class Collected {
    var writer = ByteWriter(capacity: 1 << 10)
  }
}

/// Gives the bytes of a state back, in the order in which they were written.
public struct StateReader {
  private var next: () throws -> Bytes?
  /// What was read of the snapshot, and not asked for yet.
  private var block = Bytes()
  /// Bytes that are left.
  public private(set) var remaining: Int

  /// A state that is in memory: what `StateWriter.bytes(of:)` gave.
  public init(_ state: Bytes) {
    block = state
    remaining = state.count
    next = { nil }
  }

  init(_ state: SnapshotStateReader) {
    var state = state
    remaining = state.remaining
    next = { try state.next() }
  }

  /// The next `count` bytes.
  ///
  /// - Throws: `StateError` if there are fewer; what keeps the snapshot from being read.
  public mutating func read(_ count: Int) throws -> Bytes {
    guard count >= 0, count <= remaining else {
      throw StateError(
        description: "\(count) bytes of a state are wanted, and \(remaining) are left")
    }
    remaining -= count
    if count <= block.count { return taken(count) }
    // Nothing is allocated for more than what has come.
    var writer = ByteWriter(capacity: block.count)
    while writer.count < count {
      if block.isEmpty {
        guard let next = try next() else {
          throw StateError(description: "the state ends \(count - writer.count) bytes early")
        }
        block = next
      }
      writer.bytes(taken(min(count - writer.count, block.count)).span)
    }
    return writer.finish()
  }

  private mutating func taken(_ count: Int) -> Bytes {
    defer { block = block[count..<block.count] }
    return block[0..<count]
  }

  /// The next record; nil behind the last one.
  public mutating func record() throws -> Bytes? {
    guard remaining > 0 else { return nil }
    let count = try read(4)
    var reader = ByteReader(count.span)
    return try read(Int(try reader.u32()))
  }

  /// All that is left.
  public mutating func readAll() throws -> Bytes { try read(remaining) }
}

/// A state has not the bytes that its machine expects.
public struct StateError: Error, Hashable, Sendable, CustomStringConvertible {
  public let description: String

  package init(description: String) { self.description = description }
}
