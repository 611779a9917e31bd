public import LogBuffers
import LogFormat
package import LogRecovery

/// A closure that serializes a captured state into a snapshot.
///
/// It runs on a background thread and may block. Throwing an error abandons the snapshot.
public typealias StateCapture = @Sendable (inout StateWriter) throws -> Void

/// Streams a state machine's state into a snapshot.
///
/// The writer buffers only one block, so a large state does not have to be serialized in memory.
///
///     func capture() -> StateCapture {
///       { [items] state in
///         for item in items { try state.write(record: item) }
///       }
///     }
public struct StateWriter: ~Copyable {
  private var block = ByteWriter(capacity: SnapshotEncoder.blockBytes)
  private let sink: (Bytes) throws -> Void

  /// Creates a writer that passes each completed block to `sink`.
  package init(_ sink: @escaping (Bytes) throws -> Void) { self.sink = sink }

  /// Appends bytes to the snapshot, without recording their length.
  ///
  /// - Parameter bytes: The bytes to write, of any length.
  /// - Throws: If the snapshot cannot be written, for example because the disk is full or the node
  ///   is stopping. Let the error propagate out of the `StateCapture`.
  public mutating func write(_ bytes: Bytes) throws {
    var rest = bytes
    while !rest.isEmpty {
      let count = min(rest.count, SnapshotEncoder.blockBytes - block.count)
      block.bytes(rest[0..<count].span)
      rest = rest[count..<rest.count]
      if block.count == SnapshotEncoder.blockBytes { try flush() }
    }
  }

  /// Appends a record with a 32-bit length prefix. Read it back with `StateReader.readRecord()`.
  ///
  /// - Parameter record: The contents of the record, which must be smaller than 4 GiB.
  /// - Throws: If the snapshot cannot be written.
  public mutating func write(record: Bytes) throws {
    var lengthPrefix = ByteWriter(capacity: 4)
    lengthPrefix.u32(UInt32(record.count))
    try write(lengthPrefix.finish())
    try write(record)
  }

  package mutating func flush() throws {
    guard block.count > 0 else { return }
    var full = ByteWriter(capacity: SnapshotEncoder.blockBytes)
    swap(&full, &block)
    try sink(full.finish())
  }

  /// Runs a capture and returns its output in memory, for tests or for small states.
  ///
  ///     var reader = StateReader(try StateWriter.bytes(of: original.capture()))
  ///     try copy.restore(&reader)
  public static func bytes(of capture: StateCapture) throws -> Bytes {
    let output = OutputBuffer()
    var writer = StateWriter { output.writer.bytes($0.span) }
    try capture(&writer)
    try writer.flush()
    return Bytes(copying: output.writer.span)
  }

  private final class OutputBuffer {
    var writer = ByteWriter(capacity: 1 << 10)
  }
}

/// Streams a state machine's state out of a snapshot, in the order in which it was written.
///
/// The reader loads and verifies one block at a time. It throws an error rather than return corrupt
/// data.
///
///     mutating func restore(_ state: inout StateReader) throws {
///       items = []
///       while let item = try state.readRecord() { items.append(item) }
///     }
public struct StateReader {
  private var nextBlock: () throws -> Bytes?
  /// The unread part of the current block.
  private var block = Bytes()
  /// The number of bytes that have not been read yet.
  public private(set) var remaining: Int

  /// Creates a reader for a state in memory, such as the result of `StateWriter.bytes(of:)`.
  public init(_ state: Bytes) {
    block = state
    remaining = state.count
    nextBlock = { nil }
  }

  package init(_ state: SnapshotStateReader) {
    var state = state
    remaining = state.remaining
    nextBlock = { try state.next() }
  }

  /// Reads exactly `count` bytes.
  ///
  /// - Throws: `StateError` if `count` is negative or exceeds `remaining`. Another error if the
  ///   snapshot is unreadable or corrupt.
  public mutating func read(_ count: Int) throws -> Bytes {
    guard count >= 0, count <= remaining else {
      throw StateError(
        description: "cannot read \(count) bytes of snapshot state: \(remaining) bytes remain")
    }
    remaining -= count
    if count <= block.count { return consumeBuffered(count) }
    // Grow the buffer as data arrives, so that a corrupt length cannot cause a huge allocation.
    var writer = ByteWriter(capacity: block.count)
    while writer.count < count {
      if block.isEmpty {
        guard let next = try nextBlock() else {
          throw StateError(
            description: "the snapshot state is truncated: \(count - writer.count) bytes missing")
        }
        block = next
      }
      writer.bytes(consumeBuffered(min(count - writer.count, block.count)).span)
    }
    return writer.finish()
  }

  private mutating func consumeBuffered(_ count: Int) -> Bytes {
    defer { block = block[count..<block.count] }
    return block[0..<count]
  }

  /// Reads a record that `StateWriter.write(record:)` wrote.
  ///
  /// - Returns: The contents of the record, or `nil` at the end of the state.
  /// - Throws: `StateError` if the record is incomplete. Another error if the snapshot is
  ///   unreadable or corrupt.
  public mutating func readRecord() throws -> Bytes? {
    guard remaining > 0 else { return nil }
    let lengthPrefix = try read(4)
    var reader = ByteReader(lengthPrefix.span)
    return try read(Int(try reader.u32()))
  }

  /// Reads all remaining bytes into memory.
  ///
  /// - Throws: If the snapshot is unreadable or corrupt.
  public mutating func readAll() throws -> Bytes { try read(remaining) }
}

/// The state in a snapshot does not have the length or format that the state machine expects.
public struct StateError: Error, Hashable, Sendable, CustomStringConvertible {
  /// A human-readable explanation.
  public let description: String

  package init(description: String) { self.description = description }
}
