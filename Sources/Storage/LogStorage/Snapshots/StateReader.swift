public import LogBuffers
import LogFormat
import LogIO
package import LogRecovery
import SystemPackage

/// Streams a state machine's state out of a snapshot, in the order in which it was written.
///
/// The reader loads and verifies one block at a time. It throws an error rather than return corrupt
/// data.
///
///     mutating func restore(from state: inout StateReader) throws {
///       items = []
///       while let item = try state.readRecord() { items.append(item) }
///     }
public struct StateReader {
  private var nextBlock: () throws -> Bytes?
  /// The unread part of the current block.
  private var block = Bytes()
  /// The number of bytes that have not been read yet.
  public private(set) var remaining: Int
  /// The version of the state machine that was active when the snapshot was taken. It is 1 in a
  /// standalone log.
  public package(set) var version = 1
  /// The supported version of the program that wrote the snapshot. It is at least `version`.
  public package(set) var writerVersion = 1
  /// The supported version of the program that provided the initial state.
  package var founderVersion = 1

  /// Creates a reader for a state in memory, such as the result of `StateWriter.bytes(of:)`.
  ///
  /// - Parameters:
  ///   - state: The contents of the snapshot.
  ///   - version: The version of the state.
  public init(_ state: Bytes, version: Int = 1) {
    (self.version, writerVersion) = (version, version)
    block = state
    remaining = state.count
    nextBlock = { nil }
  }

  package init(_ state: SnapshotStateReader, checkCancellation: @escaping () throws -> Void = {}) {
    var state = state
    remaining = state.remaining
    nextBlock = {
      try checkCancellation()
      return try state.next()
    }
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

  /// Streams all remaining bytes into a file.
  ///
  /// The copy is neither atomic nor synced, and an error can leave a partial file. Copy to a
  /// temporary path, and then import that file into your database in one transaction.
  ///
  /// - Parameter path: The path of the file to overwrite, or to create with mode 0600.
  /// - Throws: `StorageError` if the file cannot be written. Another error if the snapshot is
  ///   unreadable or corrupt.
  public mutating func copyRemaining(toFile path: String) throws {
    let file = try StorageError.wrapping(.open, path) {
      try FileDescriptor.open(
        FilePath(path), .writeOnly, options: [.create, .truncate, .closeOnExec],
        permissions: .ownerReadWrite)
    }
    try StorageError.wrapping(.write, path) {
      try file.closeAfter {
        while remaining > 0 { try file.writeAll(read(min(remaining, SnapshotEncoder.blockBytes))) }
      }
    }
  }
}

/// The state in a snapshot does not have the length or format that the state machine expects.
public struct StateError: Error, Hashable, Sendable, CustomStringConvertible {
  /// A human-readable explanation.
  public let description: String

  package init(description: String) { self.description = description }
}
