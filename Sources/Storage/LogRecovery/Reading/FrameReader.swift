package import LogBuffers
package import LogFormat
package import LogIO

/// Reads and verifies the frames of one segment at given offsets.
///
/// Unreadable sectors are filled with nonzero bytes, so they fail the checksums and cannot be
/// mistaken for free space.
package struct FrameReader {
  var window: FileWindow
  let header: SegmentHeader
  let seed: FrameSeed
  private let path: String

  /// Creates a reader that buffers `windowBytes` at a time. For sequential reads, choose a window
  /// that spans several batches. `path` names the file in errors.
  package init(
    _ file: any StorageFile, header: SegmentHeader, path: String = "", windowBytes: Int = 1 << 20
  ) throws(StorageError) {
    window = try FileWindow(file, windowBytes: windowBytes)
    self.header = header
    self.path = path
    seed = header.seed
  }

  package var fileBytes: Int { window.size }

  /// Returns the bytes in `range`, or fewer if the file ends first.
  package mutating func bytes(_ range: Range<Int>) throws(StorageError) -> Bytes {
    try window.bytes(range)
  }

  // MARK: Reading whatever is stored

  /// Returns the frame at `offset`, or `nil` if no valid frame of this segment starts there.
  package mutating func frame(at offset: Int) throws(StorageError) -> Frame? {
    let bytes = try window.bytes(offset..<offset + Layout.frameHeader)
    return try? Frame(decoding: bytes.span, seed: seed)
  }

  /// Reads and verifies the body of the frame at `offset`.
  package mutating func body(of frame: Frame, at offset: Int) throws(StorageError) -> FrameBody {
    FrameBody(try bodyBytes(of: frame, at: offset), of: frame, group: header.group)
  }

  mutating func bodyBytes(of frame: Frame, at offset: Int) throws(StorageError) -> Bytes {
    guard frame.kind == .batch else { return Bytes() }
    let bytes = try window.bytes(offset..<offset + Layout.frameHeader + frame.bodyBytes)
    return bytes[min(Layout.frameHeader, bytes.count)..<bytes.count]
  }

  // MARK: Reading an expected batch

  /// The stored size of the batch that `entries(at:in:)` has read last.
  private(set) var lastBatchBytes = 0

  /// Returns all entries in `range` from the batch at `location`, which must cover that range.
  package mutating func entries(
    at location: BatchLocation, in range: ClosedRange<LogIndex>
  ) throws(LogError) -> [Entry] {
    try withErrorContext(range, at: location) { reader in
      let batch = try reader.batch(at: location)
      reader.lastBatchBytes = batch.header.bodyBytes
      let entries = try batch.entries(in: range)
      guard entries.count == Int(range.upperBound - range.lowerBound) + 1 else {
        throw FormatError(
          .inconsistent,
          "batch contains only \(RangeFormat.entries(batch.header.indices))")
      }
      return entries
    }
  }

  /// Returns the verified batch at `location` as stored, including any entries that are not part of
  /// the log.
  package mutating func verifiedBatch(at location: BatchLocation) throws(LogError) -> Batch {
    try withErrorContext(location.firstIndex...location.lastIndex, at: location) { reader in
      let batch = try reader.batch(at: location)
      try batch.verifyChecksums()
      return batch
    }
  }

  /// Returns the entries in `range` from the batch at `location`, and reads as little else as
  /// possible. A compressed batch must be read whole, so its entries through `lastIfWhole` are
  /// returned as well. `storedBytes` is the size of the whole batch.
  package mutating func sparseEntries(
    at location: BatchLocation, in range: ClosedRange<LogIndex>, lastIfWhole: LogIndex
  ) throws(LogError) -> (entries: [Entry], storedBytes: Int) {
    try withErrorContext(range, at: location) { reader in
      let header = try reader.batchHeader(at: location)
      guard header.codec == .none else {
        let entries = try reader.batch(at: location).entries(in: range.lowerBound...lastIfWhole)
        return (entries, header.bodyBytes)
      }
      let body = location.offset + Layout.frameHeader
      let entries = try header.entries(in: range) {
        try reader.window.bytes(body + $0.lowerBound..<body + $0.upperBound)
      }
      return (entries, header.bodyBytes)
    }
  }

  /// Runs `body` and converts its errors to `LogError`, adding the affected range to decoding
  /// errors.
  private mutating func withErrorContext<T>(
    _ range: ClosedRange<LogIndex>, at location: BatchLocation,
    _ body: (inout FrameReader) throws -> T
  ) throws(LogError) -> T {
    do {
      return try body(&self)
    } catch let error as StorageError {
      throw LogError(error)
    } catch {
      if let failure = readFailure(at: location.offset) {
        throw LogError(
          .storage,
          "\(path): \(RangeFormat.entries(range)) cannot be read: \(failure)",
          storageError: failure.error)
      }
      throw LogError(
        .corrupt,
        "\(path) at byte \(location.offset): \(RangeFormat.entries(range)) cannot be read: \(error)"
      )
    }
  }

  /// Returns the read errors within the frame at `offset`, or within its first sector if the frame
  /// header is invalid.
  private mutating func readFailure(at offset: Int) -> ReadFailure? {
    let frame = try? frame(at: offset)
    return window.failure?.within(offset..<offset + (frame?.extent ?? Layout.sector))
  }

  /// Reads the batch at `location` and checks that it belongs at that position. Its entry table
  /// and payloads are not verified.
  ///
  /// - Throws: `StorageError` if the read fails, or `FormatError` if a check fails.
  package mutating func batch(at location: BatchLocation) throws -> Batch {
    let frame = try frame(at: location)
    let bytes = try window.bytes(location.offset..<location.offset + frame.extent)
    // Only the body must be complete. Missing padding is harmless.
    guard bytes.count >= Layout.frameHeader + frame.bodyBytes else {
      throw FormatError(.truncated, "file ends in the middle of a batch")
    }
    let batch = try Batch(bytes[Layout.frameHeader..<Layout.frameHeader + frame.bodyBytes])
    try validate(batch.header, of: frame, at: location)
    return batch
  }

  /// Reads the header of the batch at `location`, and checks that it belongs at that position.
  mutating func batchHeader(at location: BatchLocation) throws -> BatchHeader {
    let frame = try frame(at: location)
    let body = location.offset + Layout.frameHeader
    let prefix = try window.bytes(body..<body + Layout.bodyHeader)
    let header = try BatchHeader(decoding: prefix.span)
    try validate(header, of: frame, at: location)
    return header
  }

  private mutating func frame(at location: BatchLocation) throws -> Frame {
    let page = try window.bytes(location.offset..<location.offset + Layout.page)
    let frame = try Frame(decoding: page.span, seed: seed)
    guard frame.ordinal == location.ordinal else {
      throw FormatError(
        .inconsistent, "found frame \(frame.ordinal), expected frame \(location.ordinal)")
    }
    return frame
  }

  private func validate(_ batch: BatchHeader, of frame: Frame, at location: BatchLocation)
    throws(FormatError)
  {
    try frame.validate(batch, group: header.group)
    // The stored batch must cover the expected range, but may contain additional entries.
    let first = batch.firstIndex + LogIndex(frame.skip)
    guard first <= location.firstIndex, batch.lastIndex >= location.lastIndex else {
      throw FormatError(
        .inconsistent,
        "batch contains \(RangeFormat.entries(first, batch.lastIndex)), expected "
          + "\(RangeFormat.entries(location.firstIndex, location.lastIndex))")
    }
  }
}

extension StorageFile {
  /// Reads only the batch at `location` from the segment with `header`, and verifies it.
  package func batch(at location: BatchLocation, header: SegmentHeader) throws(FormatError) -> Batch
  {
    do {
      var reader = try FrameReader(self, header: header, windowBytes: Layout.page)
      let batch = try reader.batch(at: location)
      try batch.verifyChecksums()
      return batch
    } catch let error as FormatError {
      throw error
    } catch {
      throw FormatError(.truncated, "\(error)", at: location.offset)
    }
  }
}
