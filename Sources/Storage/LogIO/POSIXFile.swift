private import CLogPOSIX
import LogBuffers
import Synchronization
import SystemPackage

#if canImport(Darwin)
  internal import Darwin
#elseif canImport(Musl)
  internal import Musl
#else
  internal import Glibc
#endif

/// A `StorageFile` backed by a file descriptor. Retries on short reads, short writes and `EINTR`.
final class POSIXFile: StorageFile {
  private let descriptor: Int32
  private let path: String
  private let name: String
  private let directory: POSIXDirectory
  /// A second descriptor, opened lazily with `O_DIRECT`. The value is -1 before the first attempt
  /// and -2 if direct I/O is unavailable.
  private let cachedDirectDescriptor = Atomic<Int32>(-1)

  /// The minimum size at which page-aligned writes bypass the page cache. Direct I/O measured 10%
  /// faster for one page and five times as fast for 1 MiB.
  private static let directBytesMin = 4 << 10
  /// The minimum size at which a buffered write starts writeback immediately.
  private static let writebackBytesMin = 256 << 10

  init(descriptor: Int32, path: String, name: String, in directory: POSIXDirectory) {
    (self.name, self.directory) = (name, directory)
    self.descriptor = descriptor
    self.path = path
  }

  deinit {
    let directFD = cachedDirectDescriptor.load(ordering: .relaxed)
    if directFD >= 0 { _ = close(directFD) }
    _ = close(descriptor)
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    var writer = ByteWriter(capacity: count)
    try unsafe writer.appendUninitialized(limit: count) {
      (buffer: UnsafeMutableRawBufferPointer) throws(StorageError) -> Int in
      var total = 0
      while total < count {
        let result = unsafe pread(
          descriptor, buffer.baseAddress! + total, count - total, off_t(offset + total))
        if result == 0 { break }
        if result < 0 {
          let code = lastError()
          if code == .interrupted { continue }
          throw StorageError(.read, path: path, errno: code, offset: offset + total)
        }
        total += result
      }
      return total
    }
    // This throws if the file is short because `DeletedFile` has emptied it.
    if writer.count < count { _ = try size() }
    return writer.finish()
  }

  func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
    if bytes.count >= Self.directBytesMin, offset % 4096 == 0, bytes.count % 4096 == 0,
      isAligned(bytes), try writeDirectly(bytes, at: offset)
    {
      return
    }
    try write(bytes, at: offset, through: descriptor)
    // Start writeback now so that device I/O overlaps with the next write instead of being deferred
    // until the sync.
    if bytes.count >= Self.writebackBytesMin {
      raftlog_begin_writeback(descriptor, off_t(offset), off_t(bytes.count))
    }
  }

  func write(_ bytes: Bytes, at offset: Int, trailingZeros count: Int) throws(StorageError) {
    let total = try writeDirectly(bytes, at: offset, trailingZeros: count)
    // Write any remaining data without the zeros. They are only an optimization, because the
    // unwritten space already reads as zeros.
    if total < bytes.count { try write(bytes[total..<bytes.count], at: offset + total) }
  }

  /// Writes `bytes` and `count` zeros with one direct `pwritev`, to avoid a second device round
  /// trip.
  ///
  /// - Returns: The number of bytes written, excluding the zeros. The caller must write the rest.
  private func writeDirectly(
    _ bytes: Bytes, at offset: Int, trailingZeros count: Int
  ) throws(StorageError) -> Int {
    guard count > 0, bytes.isEmpty || isAligned(bytes) else { return 0 }
    let directFD = directDescriptor()
    guard directFD >= 0 else { return 0 }
    let written = unsafe bytes.span.withUnsafeBytes { (source) -> Int in
      unsafe ZeroBytes.shared.span.withUnsafeBytes { (zeros) -> Int in
        var vectors = unsafe [
          iovec(iov_base: .init(mutating: source.baseAddress), iov_len: source.count)
        ]
        for start in stride(from: 0, to: count, by: zeros.count) {
          unsafe vectors.append(
            iovec(
              iov_base: .init(mutating: zeros.baseAddress), iov_len: min(count - start, zeros.count)
            ))
        }
        return unsafe pwritev(directFD, vectors, Int32(vectors.count), off_t(offset))
      }
    }
    guard written < 0 else { return min(written, bytes.count) }
    let code = lastError()
    switch code {
    // Let the caller retry without the zeros. The device may need a different alignment, or there
    // may be space for the data alone.
    case .invalidArgument, .interrupted, .noSpace, .diskQuotaExceeded: return 0
    default: throw StorageError(.write, path: path, errno: code, offset: offset)
    }
  }

  /// Returns whether the buffer's address is aligned for `O_DIRECT`. A slice may not be.
  private func isAligned(_ bytes: Bytes) -> Bool {
    unsafe bytes.span.withUnsafeBytes { Int(bitPattern: $0.baseAddress) % 512 == 0 }
  }

  private func write(
    _ bytes: Bytes, at offset: Int, through descriptor: Int32
  ) throws(StorageError) {
    try unsafe bytes.span.withUnsafeBytes { (source) throws(StorageError) in
      var (total, hasRetried) = (0, false)
      while total < source.count {
        let result = unsafe pwrite(
          descriptor, source.baseAddress! + total, source.count - total, off_t(offset + total))
        if result < 0 {
          let code = lastError()
          if code == .interrupted { continue }
          let error = StorageError(.write, path: path, errno: code, offset: offset + total)
          if !exchange(&hasRetried, with: true), DeletedFile.reclaim(after: error) { continue }
          throw error
        }
        // Treat a write that makes no progress as an error, because retrying could loop forever.
        if result == 0 {
          throw StorageError(.write, path: path, errno: .ioError, offset: offset + total)
        }
        total += result
      }
    }
  }

  /// Writes with `O_DIRECT`. Returns false if the caller must fall back to a buffered write.
  private func writeDirectly(_ bytes: Bytes, at offset: Int) throws(StorageError) -> Bool {
    let directFD = directDescriptor()
    guard directFD >= 0 else { return false }
    do {
      try write(bytes, at: offset, through: directFD)
      return true
    } catch  where error.errno == .invalidArgument {
      // The device requires stricter alignment. Buffered writes have no such requirement.
      return false
    }
  }

  private func directDescriptor() -> Int32 {
    let cached = cachedDirectDescriptor.load(ordering: .acquiring)
    if cached != -1 { return cached }
    let flag = raftlog_o_direct()
    var opened: Int32 = -2
    if flag != 0 {
      // Reopening through `/proc` finds the same file even if it has been renamed.
      opened = unsafe open("/proc/self/fd/\(descriptor)", O_RDWR | O_CLOEXEC | flag)
      if opened < 0 { opened = -2 }
    }
    let (exchanged, current) = cachedDirectDescriptor.compareExchange(
      expected: -1, desired: opened, ordering: .acquiringAndReleasing)
    if exchanged { return opened }
    if opened >= 0 { _ = close(opened) }
    return current
  }

  func sync() throws(StorageError) {
    _ = try retrying(.sync, path) {
      #if canImport(Darwin)
        fullSync(descriptor)
      #else
        fdatasync(descriptor)
      #endif
    }
  }

  /// Asks the kernel to evict the file's cached pages or, on Darwin, to stop caching the file.
  /// Errors are ignored because the request is only a hint.
  func dropPageCache() {
    #if canImport(Darwin)
      _ = fcntl(descriptor, F_NOCACHE, 1)
    #else
      _ = posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED)
    #endif
  }

  func size() throws(StorageError) -> Int {
    var status = stat()
    _ = try retrying(.stat, path) { unsafe fstat(descriptor, &status) }
    if status.st_size == 0, status.st_nlink == 0 { throw StorageError(reclaimed: path) }
    return Int(status.st_size)
  }

  var isDeleted: Bool {
    var (opened, named) = (stat(), stat())
    guard unsafe fstatat(directory.descriptor, name, &named, 0) == 0 else {
      return lastError() == .noSuchFileOrDirectory
    }
    return unsafe fstat(descriptor, &opened) == 0 && opened.st_ino != named.st_ino
  }

  func truncate(to size: Int) throws(StorageError) {
    _ = try retrying(.truncate, path) { ftruncate(descriptor, off_t(size)) }
  }

  func extendWithZeros(to size: Int) throws(StorageError) {
    let start = try self.size()
    guard size > start else { return }
    do {
      _ = try retrying(.allocate, path, at: start) {
        raftlog_fallocate(descriptor, off_t(start), off_t(size - start))
      }
    } catch  where error.errno == .notSupported {
      // The file system does not support `fallocate`, so allocate the space by writing to it.
      try writeZeros(from: start, to: size)
    }
  }

  private func writeZeros(from start: Int, to size: Int) throws(StorageError) {
    let zeros = ZeroBytes.shared
    var offset = start
    while offset < size {
      let count = min(zeros.count, size - offset)
      try write(zeros[0..<count], at: offset)
      offset += count
    }
  }
}

/// A shared 256 KiB buffer of zeros.
private enum ZeroBytes {
  static let shared: Bytes = {
    var writer = ByteWriter(capacity: 256 << 10)
    writer.fill(0, count: 256 << 10)
    return writer.finish()
  }()
}
