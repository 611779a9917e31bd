public import LogBuffers
import LogFormat
import LogIO
import SystemPackage

/// A closure that serializes a captured state into a snapshot.
///
/// It runs on a background thread and may block. Throwing an error abandons the snapshot.
public typealias StateCapture = @Sendable (inout StateWriter) throws -> Void

/// Streams a state machine's state into a snapshot.
///
/// The writer buffers only one block, so a large state does not have to be serialized in memory.
///
///     func snapshot() -> StateCapture {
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
  public mutating func write(_ bytes: some Sequence<UInt8>) throws {
    let written: Void? = try bytes.withContiguousStorageIfAvailable {
      try unsafe write(span: $0.span.bytes)
    }
    guard written == nil else { return }
    for byte in bytes {
      block.u8(byte)
      if block.count == SnapshotEncoder.blockBytes { try flush() }
    }
  }

  /// Appends a record with a 32-bit length prefix. Read it back with `StateReader.readRecord()`.
  ///
  /// - Parameter record: The contents of the record.
  /// - Throws: `StateError` if the record has 4 GiB or more. Another error if the snapshot cannot
  ///   be written.
  public mutating func write(record: some Sequence<UInt8>) throws {
    // Reject an oversized collection before copying it.
    _ = try Self.recordLength(record.underestimatedCount)
    let bytes = Bytes(record)
    var lengthPrefix = ByteWriter(capacity: 4)
    lengthPrefix.u32(try Self.recordLength(bytes.count))
    try write(span: lengthPrefix.span)
    try write(span: bytes.span)
  }

  /// Streams a file into the snapshot, without recording its length. Write it last, and read it
  /// back with `StateReader.copyRemaining(toFile:)`.
  ///
  /// - Parameter path: The path of a file that does not change during the call, such as a backup of
  ///   a database.
  /// - Throws: `StorageError` if the file cannot be read. Another error if the snapshot cannot be
  ///   written.
  public mutating func write(contentsOfFile path: String) throws {
    let file = try StorageError.wrapping(.open, path) {
      try FileDescriptor.open(FilePath(path), .readOnly, options: .closeOnExec)
    }
    defer { try? file.close() }
    var buffer = [UInt8](repeating: 0, count: SnapshotEncoder.blockBytes)
    while true {
      let count = try StorageError.wrapping(.read, path) {
        try unsafe buffer.withUnsafeMutableBytes { try unsafe file.read(into: $0) }
      }
      if count == 0 { return }
      try write(buffer[..<count])
    }
  }

  private static func recordLength(_ count: Int) throws -> UInt32 {
    if let length = UInt32(exactly: count) { return length }
    throw StateError(
      description: "a record of \(count) bytes is too large; split it into records below 4 GiB")
  }

  private mutating func write(span: RawSpan) throws {
    var offset = 0
    while offset < span.byteCount {
      let count = min(span.byteCount - offset, SnapshotEncoder.blockBytes - block.count)
      block.bytes(span.extracting(offset..<offset + count))
      offset += count
      if block.count == SnapshotEncoder.blockBytes { try flush() }
    }
  }

  package mutating func flush() throws {
    guard block.count > 0 else { return }
    var full = ByteWriter(capacity: SnapshotEncoder.blockBytes)
    swap(&full, &block)
    try sink(full.finish())
  }

  /// Runs a capture and returns its output in memory, for tests or for small states.
  ///
  ///     var reader = StateReader(try StateWriter.bytes(of: original.snapshot()))
  ///     try copy.restore(from: &reader)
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

extension StorageError {
  /// Calls `body`, and adds the operation and the path to any `Errno` that it throws.
  static func wrapping<Value>(
    _ operation: Operation, _ path: String, _ body: () throws -> Value
  ) throws -> Value {
    do {
      return try body()
    } catch let errno as Errno {
      throw StorageError(operation, path: path, errno: errno)
    }
  }
}
