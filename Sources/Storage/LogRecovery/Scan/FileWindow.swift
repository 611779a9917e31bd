import LogBuffers
import LogIO

/// A buffered sequential reader that tolerates unreadable sectors.
///
/// The reader buffers one window at a time, regardless of the file size. Unreadable sectors are
/// recorded in `failure` and are never returned as zeros.
struct FileWindow {
  let file: any StorageFile
  /// The file size in bytes when the reader was created. A live file may have grown since.
  let size: Int
  /// The read errors encountered so far.
  private(set) var failure: ReadFailure?

  private var start = 0
  private var buffer = Bytes()
  private let windowBytes: Int

  init(_ file: any StorageFile, windowBytes: Int = 1 << 20) throws(StorageError) {
    self.file = file
    self.windowBytes = windowBytes
    size = try file.size()
  }

  /// Returns the bytes in `range`, or fewer if the file ends first.
  mutating func bytes(_ range: Range<Int>) throws(StorageError) -> Bytes {
    let end = min(range.upperBound, size)
    guard range.lowerBound < end else { return Bytes() }
    if range.lowerBound < start || end > start + buffer.count {
      let count = max(end - range.lowerBound, min(windowBytes, size - range.lowerBound))
      let read = try file.readTolerantly(count, at: range.lowerBound)
      failure.record(read)
      start = range.lowerBound
      buffer = read.bytes
    }
    let upper = min(end, start + buffer.count)
    guard range.lowerBound < upper else { return Bytes() }
    return buffer[range.lowerBound - start..<upper - start]
  }

  /// Discards the buffer so that the next read sees the file's current contents.
  mutating func discardBuffer() {
    start = 0
    buffer = Bytes()
  }

  /// Returns whether an earlier read failed within `range`.
  func isUnreadable(_ range: Range<Int>) -> Bool { failure?.within(range) != nil }

  /// Returns whether the file contains only zeros from `offset` to its end.
  ///
  /// Unreadable sectors count as nonzero unless `skippingUnreadable` is true.
  mutating func isZero(
    from offset: Int, skippingUnreadable: Bool = false
  ) throws(StorageError) -> Bool {
    var position = offset
    while position < size {
      let chunk = try bytes(position..<min(position + windowBytes, size))
      if chunk.isEmpty { return true }
      var start = position
      let skipped =
        skippingUnreadable
        ? failure?.within(position..<position + chunk.count)?.unreadable ?? [] : []
      for range in skipped {
        if !chunk[start - position..<range.lowerBound - position].span.isZero { return false }
        start = range.upperBound
      }
      if !chunk[start - position..<chunk.count].span.isZero { return false }
      position += chunk.count
    }
    return true
  }
}
